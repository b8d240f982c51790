"""Drives headless Chromium over a pipe (https://chromedevtools.github.io/devtools-protocol/)."""
import base64
import itertools
import json
import os
import select
import shutil
import subprocess
import tempfile
import time

from harness import WaitTimeout

CHROMIUM = shutil.which("chromium")


class Browser:
    """A browser with a profile of its own; ended by close()."""

    def __init__(self, *flags):
        self.profile = tempfile.mkdtemp(prefix="ouro-browser-")
        to_browser, self.to = os.pipe()
        self.back, from_browser = os.pipe()
        for fd in to_browser, from_browser:
            os.set_inheritable(fd, True)
        argv = [CHROMIUM, "--headless", "--no-sandbox", "--disable-gpu", "--disable-dev-shm-usage", "--no-first-run",
                "--disable-background-networking", "--disable-component-update", "--disable-sync", "--mute-audio",
                "--hide-scrollbars", "--remote-debugging-pipe", "--user-data-dir=" + self.profile, *flags]
        # The browser reads from descriptor 3 and writes to 4.
        shell = 'exec 3<&%d 4>&%d; exec "$@"' % (to_browser, from_browser)
        self.process = subprocess.Popen(["bash", "-c", shell, "bash", *argv], close_fds=False, start_new_session=True,
                                        stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        os.close(to_browser)
        os.close(from_browser)
        self.buf, self.ids, self.events = b"", itertools.count(1), []

    def close(self):
        try:
            self.call("Browser.close")
            self.process.wait(10)
        except (OSError, subprocess.TimeoutExpired):
            self.process.kill()
            self.process.wait()
        os.close(self.to)
        os.close(self.back)
        shutil.rmtree(self.profile, ignore_errors=True)

    def _receive(self, timeout):
        end = time.monotonic() + timeout
        while b"\0" not in self.buf:
            if not select.select([self.back], [], [], max(0, end - time.monotonic()))[0]:
                return None
            data = os.read(self.back, 1 << 20)
            if not data:
                raise OSError("the browser has ended")
            self.buf += data
        message, _, self.buf = self.buf.partition(b"\0")
        return json.loads(message)

    def call(self, method, session=None, **params):
        """Sends a command and returns its result; events that come meanwhile are kept."""
        request = {"id": next(self.ids), "method": method, "params": params}
        if session:
            request["sessionId"] = session
        os.write(self.to, json.dumps(request).encode() + b"\0")
        while True:
            message = self._receive(30)
            if not message:
                raise WaitTimeout("no answer to " + method)
            if message.get("id") != request["id"]:
                self.events.append(message)
                continue
            assert "error" not in message, "%s: %s" % (method, message["error"])
            return message["result"]

    def take(self, *methods):
        """The next event of these kinds."""
        while True:
            for event in self.events:
                if event.get("method") in methods:
                    self.events.remove(event)
                    return event["method"], event["params"]
            message = self._receive(30)
            assert message, "no event of " + " or ".join(methods)
            self.events.append(message)

    def page(self, width=1280, height=900, dark=False):
        return Page(self, width, height, dark)


class Page:
    """A tab."""

    def __init__(self, browser, width, height, dark):
        self.browser = browser
        self.target = browser.call("Target.createTarget", url="about:blank")["targetId"]
        self.session = browser.call("Target.attachToTarget", targetId=self.target, flatten=True)["sessionId"]
        for domain in "Page", "Runtime", "Log", "Network":
            self.call(domain + ".enable")
        self.look(width, height, dark)

    def look(self, width, height=900, dark=False, scale=1):
        self.call("Emulation.setDeviceMetricsOverride", width=width, height=height, deviceScaleFactor=scale, mobile=False)
        self.call("Emulation.setEmulatedMedia", features=[
            {"name": "prefers-color-scheme", "value": "dark" if dark else "light"}])

    def call(self, method, **params):
        return self.browser.call(method, self.session, **params)

    def open(self, url):
        self.call("Page.navigate", url=url)

    def run(self, script):
        """The value of an expression; promises are waited for."""
        answer = self.call("Runtime.evaluate", expression=script, awaitPromise=True, returnByValue=True)
        assert "exceptionDetails" not in answer, answer["exceptionDetails"]
        return answer["result"].get("value")

    def wait(self, script, timeout=20):
        """Until the expression is true; its value."""
        end = time.monotonic() + timeout
        while True:
            try:
                value = self.run(script)
            except AssertionError:      # an element is not there yet
                value = None
            if value:
                return value
            if time.monotonic() > end:
                raise WaitTimeout("not true: %s; the page says:\n%s" % (script, self.run("document.body.innerText")))
            time.sleep(0.05)

    def press(self, key, code=0, shift=False):
        for kind in "rawKeyDown", "keyUp":
            self.call("Input.dispatchKeyEvent", type=kind, key=key, code=key, windowsVirtualKeyCode=code,
                      modifiers=8 if shift else 0)

    def picture(self, path, whole=True):
        size = self.call("Page.getLayoutMetrics")["cssContentSize"]
        clip = {"clip": {"x": 0, "y": 0, "width": size["width"], "height": size["height"], "scale": 1}} if whole else {}
        data = self.call("Page.captureScreenshot", format="png", captureBeyondViewport=whole, **clip)["data"]
        with open(path, "wb") as f:
            f.write(base64.b64decode(data))

    def events(self, method):
        """Parameters of the events of this kind so far."""
        return [e["params"] for e in self.browser.events if e.get("sessionId") == self.session and e["method"] == method]

    def complaints(self):
        """What the console has: errors of scripts, violations of the policy, failed requests."""
        return ([e["entry"]["text"] + " " + e["entry"].get("url", "") for e in self.events("Log.entryAdded")] +
                [json.dumps(e["exceptionDetails"]) for e in self.events("Runtime.exceptionThrown")])

    def close(self):
        self.browser.call("Target.closeTarget", targetId=self.target)
