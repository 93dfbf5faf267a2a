#!/bin/bash
# Installs a package whose programs are those of $PYTHON's environment. Its node first runs the package's `prelude`.
set -eu
package=$(dirname "$0") target=$RAFT_ROOT/usr/local/lib/raftctl
mkdir -p "$target" "$RAFT_ROOT"/etc/{default,raftnode-gateway}
new=$(mktemp -d "$target/env.XXXXXX")
mkdir "$new/bin"
ln -s "${PYTHON%/bin/*}"/{lib,pyvenv.cfg} "$new"
ln -s lib "$new/lib64"
ln -s "$PYTHON" "$new/bin/python"
printf '#!/bin/bash\n%s\nexec %q -m raftnode "$@"\n' "$(cat "$package/prelude")" "$new/bin/python" >"$new/bin/raftnode"
chmod +x "$new/bin/raftnode"
ln -sfn "$new" "$target/current"
cp "$package/VERSION" "$target"
cut -d ' ' -f 1 "$package/VERSION" >>"$RAFT_ROOT/installed"
