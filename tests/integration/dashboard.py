"""Operate and inspect the dashboard in a browser."""

from __future__ import annotations

import json
from collections.abc import Callable

from tests.support.browser import Page

HOSTILE = "<img src=x onerror=\"document.title='owned'\"><script>document.title='owned'</script>"
# WCAG 2 (AA) requires a contrast ratio of 4.5 between text and its background.
CONTRAST = """(() => {
  const part = (value) => { const v = value / 255; return v <= 0.04045 ? v / 12.92 : ((v + 0.055) / 1.055) ** 2.4; };
  const canvas = new OffscreenCanvas(1, 1).getContext("2d", { willReadFrequently: true });
  const light = (colour) => {
    canvas.fillStyle = colour; canvas.fillRect(0, 0, 1, 1);
    const [r, g, b] = canvas.getImageData(0, 0, 1, 1).data;
    return 0.2126 * part(r) + 0.7152 * part(g) + 0.0722 * part(b);
  };
  const transparent = (colour) => {
    canvas.clearRect(0, 0, 1, 1); canvas.fillStyle = colour; canvas.fillRect(0, 0, 1, 1);
    return canvas.getImageData(0, 0, 1, 1).data[3] === 0;
  };
  const behind = (element) => {
    for (let each = element; each; each = each.parentElement) {
      const colour = getComputedStyle(each).backgroundColor;
      if (!transparent(colour)) return colour;
    }
    return "white";
  };
  const bad = [];
  for (const element of document.querySelectorAll("h1, h2, h3, p, dt, dd, small, span, th, td, a, li, time")) {
    if (!element.innerText || !element.offsetWidth || element.closest(".visually-hidden, .skip, .uplot")) continue;
    const [one, other] = [light(getComputedStyle(element).color), light(behind(element))].sort((a, b) => b - a);
    const ratio = (one + 0.05) / (other + 0.05);
    if (ratio < 4.5) bad.push(`${ratio.toFixed(2)} ${element.tagName} ${element.innerText}`);
  }
  return bad;
})()"""
ROWS = "[...document.querySelectorAll('#list tbody tr')].map(row => [...row.children].map(cell => cell.innerText))"


def press(page: Page, key: str) -> None:
    code = {"Enter": 13, "Tab": 9, "Escape": 27}[key]
    text = "\r" if key == "Enter" else ""
    for kind in ("keyDown", "keyUp"):
        page.call("Input.dispatchKeyEvent", type=kind, key=key, windowsVirtualKeyCode=code, text=text)


def double_click(page: Page, selector: str, between: Callable[[], object] = lambda: None) -> None:
    """Click twice with the mouse on the middle of an element, and call `between` after the first click."""
    found = f"document.querySelector({json.dumps(selector)})"
    box = page.value(f"({found}.scrollIntoView(), {found}.getBoundingClientRect().toJSON())")
    place = {"x": box["x"] + box["width"] / 2, "y": box["y"] + box["height"] / 2, "button": "left"}
    for count in (1, 2):
        for kind in ("mousePressed", "mouseReleased"):
            page.call("Input.dispatchMouseEvent", type=kind, clickCount=count, **place)
        if count == 1:
            between()


def focus(page: Page, selector: str) -> None:
    """Wait until the keyboard can reach an element, and focus it."""
    found = f"document.querySelector({json.dumps(selector)})"
    page.wait_for(f"({found}.focus(), document.activeElement === {found})")


def activate(page: Page, selector: str) -> None:
    focus(page, selector)
    press(page, "Enter")


def fill(page: Page, **fields: str) -> None:
    for name, text in fields.items():
        focus(page, f"#{name.replace('_', '-')}")
        page.value("document.activeElement.value = ''")
        page.call("Input.insertText", text=text)


def shows(page: Page, selector: str, text: str) -> str:
    """Wait until a visible element contains the text, and return all of its text."""
    found = f"document.querySelector({json.dumps(selector)})"
    return str(
        page.wait_for(
            f"{found}.checkVisibility() && {found}.innerText.includes({json.dumps(text)}) && {found}.innerText"
        )
    )


def log_in(page: Page, name: str, password: str) -> None:
    fill(page, login_name=name, login_password=password)
    press(page, "Enter")


def go(page: Page, view: str) -> None:
    page.value(f"location.hash = {json.dumps(f'#/{view}')}")


def choose(page: Page, place: str, value: str) -> None:
    """Set a form field, and fire the event that a user's input would fire."""
    page.value(
        f"(() => {{ const place = document.querySelector('#{place}'); place.value = {json.dumps(value)};"
        "place.dispatchEvent(new Event(place.tagName === 'SELECT' ? 'change' : 'input')); })()"
    )
