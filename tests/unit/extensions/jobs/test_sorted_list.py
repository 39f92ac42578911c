"""`SortedList` behaves like a list that is sorted after each change."""

from __future__ import annotations

from random import Random

from wampha.extensions.jobs import sorted_list


def test_it_agrees_with_a_plain_list_while_it_grows_and_empties(monkeypatch):
    monkeypatch.setattr(sorted_list, "_PART_ITEMS", 3)
    chance = Random(0)
    items = sorted_list.SortedList(lambda number: -number)
    model = set()
    for count in (60, 60, 60, 30, 30, 30, 30):
        for number in chance.sample(range(60), count):
            if number in model:
                items.remove(number)
            else:
                items.add(number)
            model ^= {number}
            start = chance.randrange(61)
            assert items.first() == max(model, default=None)
            assert items.after(-start) == max((each for each in model if each < start), default=None)
