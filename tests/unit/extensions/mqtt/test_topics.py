"""The conversion of topics and filters, against a model of MQTT's own matching (4.7)."""

from __future__ import annotations

import random
from itertools import product
from urllib.parse import unquote

import pytest

from wampha.extensions.mqtt.topics import Naming, name_in_uris
from wampha.names.authids import uri_component
from wampha.names.patterns import PatternIndex
from wampha.names.uri import UriRules

RULES = UriRules(strict=False, bytes_max=1024, components_max=64)
PIECES = ("a", "é", "/", "/", ".", "%", "%", "2", "5", "E", "%2E", "%25", " ", "\u00a0", "\u3000", "$", "*", ":", "😀")
LEVELS = ("a", "ab", "", "%", "a.b", "$a", "wamp")
both_settings = pytest.mark.parametrize("naming", [Naming(False), Naming(True)], ids=["literal", "separator"])


def texts(count, pieces=PIECES):
    chance = random.Random(1)
    return {"".join(chance.choices(pieces, k=chance.randint(1, 6))) for _ in range(count)}


def as_received(naming, text):
    return text.replace(".", "/") if naming.dots_separate else text


def matches(wanted, levels):
    if not wanted or wanted[0] == "#":
        return bool(wanted) or not levels
    return bool(levels) and wanted[0] in ("+", levels[0]) and matches(wanted[1:], levels[1:])


def paths(levels, depth):
    return [path for size in range(1, depth + 1) for each in product(levels, repeat=size) if (path := "/".join(each))]


@both_settings
def test_every_topic_has_a_valid_uri_that_gives_the_topic_again(naming):
    for topic in texts(10_000):
        uri = naming.uri_of(topic)
        RULES.check(uri)
        assert naming.topic_of(uri) == as_received(naming, topic)


@both_settings
def test_no_two_uris_have_the_same_topic(naming):
    found = [naming.topic_of(uri) for uri in texts(10_000, (*PIECES, "+", "%2e", "%20", "%FF", "%00", "%23", "\1"))]
    named = [topic for topic in found if topic is not None]
    assert 100 < len(set(named)) == len(named) < len(found)
    assert not {"+", "#", "\0", "\1"} & set("".join(named))


@both_settings
def test_a_filter_gets_each_matching_topic_once_and_no_other(naming):
    closed = paths((*LEVELS, "+"), 3)
    filters = ["#", "/#", *closed, *(f"{each}/#" for each in closed)]
    index = PatternIndex()
    for text in filters:
        patterns = naming.patterns_of(text)
        for match, pattern in patterns.parts:
            RULES.check_pattern(match, pattern)
            if index.get(match, pattern) is None:
                index.add(match, pattern, [])
            index.get(match, pattern).append((text, patterns))
    wanted = {text: as_received(naming, text).split("/") for text in filters}
    for topic in (*paths(LEVELS, 2), *random.Random(1).sample(paths(LEVELS, 5), 100), *paths(("a", ""), 4)):
        uri, levels = naming.uri_of(topic), as_received(naming, topic).split("/")
        is_hidden = topic[0] == "$" or levels[0] == "wamp"
        expected = [text for text in filters if matches(wanted[text], levels) and not (is_hidden and text[0] in "+#")]
        got = [text for route in index.match(uri) for text, patterns in route if patterns.accepts(uri)]
        assert sorted(got) == sorted(expected), topic


def test_a_name_is_one_component_that_no_other_user_has_in_either_protocol():
    for name in texts(5000, (*PIECES, "+", "#", "#others", "%3A")):
        RULES.check(spelled := name_in_uris(name))
        assert "." not in spelled
        assert unquote(spelled) == unquote(uri_component(name)) == name
        is_level = not set(name) & set("/+#")
        assert Naming(False).topic_of(f"user.{spelled}") == (f"user/{name}" if is_level else None)
