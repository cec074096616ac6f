"""Prints the seconds until the overview of `swarmlet ui` is drawn, as the median of five new tabs: SWARMLET TASKS"""

import shutil
import statistics
import subprocess
import sys

from playwright.sync_api import sync_playwright  # type: ignore[import-not-found]

AFTER_THE_NEXT_FRAME = "new Promise(done => requestAnimationFrame(() => setTimeout(() => done(performance.now()))))"

with sync_playwright() as playwright, subprocess.Popen([sys.argv[1], "ui"], stdout=subprocess.PIPE, text=True) as ui:
    try:
        assert ui.stdout
        url: str = ui.stdout.readline().strip()
        browser = playwright.chromium.launch(executable_path=shutil.which("chromium"))
        times_ms: list[float] = []
        for _ in range(5):
            with browser.new_page() as page:
                page.goto(url)
                times_ms.append(page.evaluate(AFTER_THE_NEXT_FRAME))
                assert page.locator(".hosts .chip").count() == int(sys.argv[2])
        print(statistics.median(times_ms) / 1000)
    finally:
        ui.terminate()
