"""The pages of the key-value machine's records: a dict that can be read in the order of its keys."""

import random
from itertools import product

import pytest

from raftnode.machine.kv.pages import PAGE_KEYS_MAX, Pages
from raftnode.machine.kv.record import key_of, name_of, pack, unpack, value_bytes
from raftnode.wire.kv import KeyValue


def strings(longest: int) -> list[bytes]:
    """Return all short strings of the bytes that end or escape a name, and of one other, in order."""
    return sorted(bytes(each) for size in range(longest + 1) for each in product(b"\0\1\2k", repeat=size))


KEYS = strings(6)[1:]


@pytest.mark.long
@pytest.mark.parametrize("seed", range(4))
def test_pages_hold_what_a_dict_would_hold(seed: int) -> None:
    """While they grow, shrink to nothing and grow again."""
    rng = random.Random(seed)
    pages = Pages()
    model: dict[bytes, bytes] = {}
    for deleting in (0.1, 0.9, 0.2):
        for step in range(1, 6000):
            key, value = rng.choice(KEYS), rng.choice(KEYS)
            old = model.get(key)
            before = KeyValue(key, b"", step, 0, 0) if old is None else unpack(old)
            new = pack(KeyValue(key, value, before.create_revision, step, before.version + 1))
            if rng.random() < deleting:
                assert pages.delete(key) == model.pop(key, None)
            elif step % 2:
                pages.put(key, new)
                model[key] = new
            else:
                assert pages.write(key, value, step) == (new, old, before.mod_revision)
                model[key] = new
            assert pages.get(key) == model.get(key)
        assert list(pages.between(b"", b"")) == [model[key] for key in sorted(model)]
        start = rng.choice(KEYS)
        assert list(pages.between(start, b"")) == [model[key] for key in sorted(model) if key >= start]
        assert pages.count(start, b"", 300) == min(300, sum(key >= start for key in model))
        for end in (start, *rng.sample(KEYS, 20)):
            assert pages.count(start, end, len(KEYS)) == sum(start <= key < end for key in model)
        assert len(pages) == len(model)
    for key in sorted(model, reverse=bool(seed % 2)):
        assert pages.get(key) == model[key]
        pages.delete(key)
    assert (len(pages), list(pages.between(b"", b""))) == (0, [])


def test_records_sort_as_their_keys_do_whatever_their_values() -> None:
    records = [KeyValue(key, value, 1, 2, 3) for key in strings(3)[1:] for value in strings(2)]
    packed = list(map(pack, records))
    assert list(map(unpack, packed)) == records
    assert list(map(value_bytes, packed)) == [len(record.value) for record in records]
    assert list(map(key_of, sorted(packed))) == [record.key for record in records]


def test_a_record_begins_with_the_name_of_a_prefix_only_if_its_key_has_the_prefix() -> None:
    for key, value, prefix in product(strings(2)[1:], strings(1), strings(3)):
        assert pack(KeyValue(key, value, 0, 1, 0)).startswith(name_of(prefix)) == key.startswith(prefix)


def test_a_store_that_was_loaded_has_full_pages() -> None:
    keys = KEYS[: 3 * PAGE_KEYS_MAX + 5]
    pages = Pages(pack(KeyValue(key, b"", 1, 1, 1)) for key in keys)
    assert all(map(pages.get, keys))
    left = pages.read_all()
    assert [len(left.pop()) for _ in range(len(left))] == [PAGE_KEYS_MAX] * 3 + [5]
