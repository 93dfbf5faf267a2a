"""Completion in each shell: scripts that call `raftctl completion offer`, and how bash splits a line.

The first line of the answer is `files` if the shell should also offer file names, or `only`. Each other line is a word.
After a word that ends with a slash, no space is inserted.

For bash, raftctl unquotes the line and quotes the words, because bash would do neither. The words come from the
cluster, where anybody may have written them, so no script lets the shell expand them.
"""

import re
from typing import Final, NamedTuple

BASH: Final = """\
_raftctl() {
  local word how=
  COMPREPLY=()
  while IFS= read -r word; do
    if [[ -z $how ]]; then how=$word; else COMPREPLY+=("$word"); fi
  done < <(raftctl completion offer -- bash "${COMP_LINE:0:COMP_POINT}" "$COMP_WORDBREAKS" 2>/dev/null)
  [[ $how == files ]] || compopt +o default 2>/dev/null
  [[ ${COMPREPLY[0]} != */ ]] || compopt -o nospace 2>/dev/null
}
complete -o default -F _raftctl raftctl raftnode
"""

ZSH: Final = """\
#compdef raftctl raftnode
_raftctl() {
  local -a found
  found=(${(f)"$(raftctl completion offer -- zsh "${(@Q)words[1,CURRENT-1]}" "${(Q)PREFIX}" 2>/dev/null)"})
  local how=$found[1]
  found=("${(@)found[2,-1]}")
  compadd -- ${found:#*/}
  compadd -S '' -- ${(M)found:#*/}
  [[ $how == files ]] || return
  [[ $PREFIX != --*=* ]] || IPREFIX+=${PREFIX%%=*}= PREFIX=${PREFIX#*=}
  _files
}
if [[ $funcstack[1] == _raftctl ]]; then _raftctl "$@"; else compdef _raftctl raftctl raftnode; fi
"""

FISH: Final = """\
# fish derives options from the manual pages, and offers all of them for every command. Load and erase those.
for program in raftctl raftnode
    complete -C "$program -" >/dev/null
    complete -c $program -e
end
function __raftctl_offer
    set -l typed (commandline -ct)
    set -l last (string unescape -- $typed; or string unescape -- $typed\\"; or string unescape -- $typed\\')
    set -l found (raftctl completion offer -- fish (commandline -opc) "$last" 2>/dev/null)
    string join \\n -- $found[2..]
    test "$found[1]" = files; and complete -C "'' $typed"
end
complete -c raftctl -f -a '(__raftctl_offer)'
complete -c raftnode -f -a '(__raftctl_offer)'
"""

SCRIPTS: Final = {"bash": BASH, "zsh": ZSH, "fish": FISH}


_PLAIN: Final = re.compile(r"[^\w./:=@%+,-]")


class BashLine(NamedTuple):
    """A line up to the cursor, split into words.

    bash replaces only the end of the last word: the part after an open quote, or after a break character such as the
    colon in `user:4`. `kept` is the number of characters before that part.
    """

    words: list[str]
    """The words without their quotes. The last one is being typed, and may be empty."""
    quote: str = ""
    """The quote that is open at the cursor."""
    kept: int = 0
    redirects: bool = False
    """Whether the last word is the file of a redirection."""

    def insert(self, word: str) -> str | None:
        """Return the text that bash must insert for `word`; None if the word cannot be completed at the cursor."""
        rest = word[self.kept :]
        if self.quote == "'":
            return None if "'" in rest else rest
        if self.quote:
            # An exclamation mark would recall the history, and a backslash before it would become part of the word.
            return None if "!" in rest else re.sub(r'([$`"\\])', r"\\\1", rest)
        return _PLAIN.sub(lambda found: f"\\{found[0]}", rest)


def read_line(line: str, breaks: str) -> BashLine:
    """Split a line up to the cursor; `breaks` is $COMP_WORDBREAKS."""
    words: list[str] = []
    word: str | None = None
    quote, kept, before_quote, redirects = "", 0, 0, False
    characters = iter(line)
    for character in characters:
        text = word or ""
        if quote and character == quote:
            quote, kept = "", before_quote
        elif character == "\\" and quote != "'":
            escaped = next(characters, "")
            word = text + (escaped if not quote or escaped in '$`"\\' else f"\\{escaped}")
        elif quote:
            word = text + character
        elif character in "'\"":
            word, quote, before_quote, kept = text, character, kept, len(text)
        elif character.isspace() or character in "<>":
            if word is not None and not redirects:
                words.append(word)
            redirects = character in "<>" or (redirects and word is None)
            word, kept = None, 0
        else:
            word = text + character
            if character in breaks:
                # readline leaves the @ in the part that it replaces.
                kept = len(text) if character == "@" else len(word)
    return BashLine([*words, word or ""], quote, kept, redirects)
