"""Changes a cluster, and checks that an open page follows: browse.py SWARMLET SCREENSHOTS HOST..."""

import contextlib
import json
import math
import os
import pathlib
import re
import shlex
import shutil
import subprocess
import sys
import tempfile
import threading
import time
import urllib.request

from playwright.sync_api import expect, sync_playwright

HERE = pathlib.Path(__file__).parent
SWARMLET, SCREENSHOTS, *HOSTS = sys.argv[1:]
paths = ["/", "/cart", "/products/42", "/search"]
client = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def swarmlet(line):
    environment = {**os.environ, "PROGRAM": (HERE / "shop.py").read_text()}
    return subprocess.check_output([SWARMLET, *shlex.split(line)], cwd=HERE, env=environment, text=True)


@contextlib.contextmanager
def running(line):
    with subprocess.Popen([SWARMLET, *line.split()], cwd=HERE, stdout=subprocess.PIPE, text=True) as process:
        try:
            yield process.stdout.readline().strip()
        finally:
            process.terminate()


def send_requests(host):
    for number in range(6000):
        request = urllib.request.Request(f"http://{host}{paths[number % len(paths)]}", headers={"Host": "shop.test"})
        with contextlib.suppress(OSError):
            client.open(request, timeout=2).close()
        time.sleep(0.12 + 0.05 * math.sin(number / 90))


def shoot(page, name):
    for scheme, width in [("dark", 390), ("dark", 1200), ("light", 1200)]:
        page.emulate_media(color_scheme=scheme)
        page.set_viewport_size({"width": width, "height": 960})
        page.screenshot(path=f"{SCREENSHOTS}/{name}-{scheme}-{width}.png", full_page=True, caret="initial")
        assert page.evaluate("document.documentElement.scrollWidth") <= width, name


def scale_and_search(page):
    expect(page.locator("h1")).to_have_text("Everything is running")
    link = page.locator("#services").get_by_role("link", name="shop_web")
    link.focus()
    swarmlet("service scale shop_web=5")
    expect(page.locator("#services tr", has_text="shop_web")).to_contain_text(re.compile(r"running5/5[1-9][\d.]*/s"))
    expect(page.locator(".hosts .chip")).to_have_count(7)
    expect(link).to_be_focused()
    page.keyboard.press("Enter")
    expect(page.locator(".lines")).to_contain_text("GET /cart 200")
    page.keyboard.type("/<IMG")
    page.reload()
    expect(page.locator(".lines div:visible").first).to_contain_text("started <img src=x onerror=alert(1)>")
    expect(page.locator(".lines div:visible", has_text="GET")).to_have_count(0)
    expect(page.locator("main img")).to_have_count(0)
    page.get_by_role("searchbox").fill("")


def database(page):
    with running("forward db 0:8080") as line, tempfile.TemporaryDirectory() as directory:
        assert 100 < json.loads(swarmlet("stats db --format json"))["MemoryBytes"] >> 20 < 160
        assert client.open(f"http://{line.split()[1]}/before").status == 200
        # The backup replaces the task.
        swarmlet(f"volume backup shop_data {directory}/data.backup")
        assert client.open(f"http://{line.split()[1]}/after").status == 200
    page.get_by_role("link", name="Volumes").click()
    expect(page.locator("tr", has_text="shop_data")).to_contain_text("ago")
    shoot(page, "volumes")
    page.get_by_role("link", name="host2").click()
    expect(page.locator("#tasks")).to_contain_text("shop_db.1")
    shoot(page, "host")
    page.get_by_role("link", name="Overview").click()
    expect(page.locator("h1")).to_have_text("Everything is running")
    expect(page.locator("figure").first.locator("rect").nth(5)).to_be_attached()
    shoot(page, "overview")
    expect(page.locator(".heading", has_text="Load")).to_contain_text("memory of all programs on all hosts")
    # Hosts outside the window are not drawn, and have only an estimated height.
    page.set_viewport_size({"width": 1200, "height": 2000})
    expect(page.locator(".problem, .changes li, .state.bad, .chip.bad, .chip.busy")).to_have_count(0)
    page.locator("body").screenshot(path=f"{SCREENSHOTS}/ui.png", caret="initial")


def failing_canary(page):
    page.locator("#services").get_by_role("link", name="shop_web").click()
    swarmlet("service update -d --env-add BROKEN=1 --update-canary 40% --update-bake 10m shop_web")
    expect(page.locator("#release tr", has_text="New").locator("td").nth(2)).to_have_text(re.compile(r"\d\d"))
    expect(page.locator("#tasks .chip", has_text="new")).to_have_count(2)
    expect(page.locator("figure").first.locator(".mark")).to_have_count(1)
    shoot(page, "canary")
    page.get_by_role("link", name="Overview").click()
    expect(page.locator(".changes")).to_contain_text("shop_web: ")
    expect(page.locator(".problem", has_text="shop_web: ")).to_have_count(0)
    shoot(page, "progress")
    page.locator("#services").get_by_role("link", name="shop_web").click()
    paths.append("/checkout")
    expect(page.locator("#verdict")).to_contain_text(re.compile("rolled-back.*the new version fails"))
    expect(page.locator("figure.bad")).to_contain_text("Errors")
    page.get_by_role("searchbox").fill("checkout 500")
    page.reload()
    expect(page.locator(".lines div:visible").first).to_contain_text("GET /checkout 500")
    failed = page.locator("#requests tr", has_text="GET shop.test/checkout").first
    expect(failed).to_contain_text(re.compile(r"the task responded with 500.*shop_web\.\d"))
    expect(page.locator("#slow")).to_contain_text("Slow requests")
    expect(page.locator("#verdict").get_by_role("link", name="http://shop.test")).to_be_visible()
    expect(page.locator("figure .axis").first).to_contain_text(re.compile(r"\d\d:\d\d.*\d\d:\d\d"))
    shoot(page, "rolled-back")


def stack_and_crash(page):
    page.locator("#verdict").get_by_role("link", name="shop", exact=True).click()
    expect(page.locator("#deployments tr", has_text="#1")).to_contain_text("succeeded")
    shoot(page, "stack")
    swarmlet("service create -d --no-resolve-image --name quits --entrypoint true programs")
    page.get_by_role("link", name="Overview").click()
    page.locator("#services").get_by_role("link", name="quits").click()
    expect(page.locator("#tasks .state.bad").first).to_have_text("exited")
    expect(page.locator("#tasks")).not_to_contain_text("complete")
    expect(page.locator(".events")).to_contain_text("Task quits.1 exited with code 0 on host")
    swarmlet("service rm quits")


def backups(page):
    page.get_by_role("link", name="Volumes").click()
    expect(page.locator("#volumes")).to_contain_text("no destination")
    expect(page.locator("#backups")).to_contain_text("Scheduled backups are off")
    with tempfile.TemporaryDirectory() as directory:
        # A restore keeps no copy of an empty volume.
        swarmlet("exec shop_db touch /data/old")
        swarmlet(f"volume backup --dump 'echo rows' --load 'cat >/data/rows' shop_data {directory}/dump.backup")
        swarmlet(f"volume restore --yes --allow-empty shop_data {directory}/dump.backup")
        expect(page.locator("#copies tr", has_text="shop_data-before-")).to_contain_text("host2")
        destination = pathlib.Path(directory, "sets")
        swarmlet("service update --label-add swarmlet.backup.shop_data=live shop_db")
        swarmlet(f"cluster update --backup-to {destination} --backup-interval 6h")
        expect(page.locator("#volumes")).to_contain_text("every 6h")
        expect(page.locator("#backups table")).to_contain_text("ago")
        destination.rename(f"{directory}/moved")
        destination.touch()
        swarmlet("cluster backups run --detach")
        expect(page.locator("#backups .problem")).to_contain_text("The last backup failed")
        shoot(page, "backups")
        swarmlet("cluster update --backup-to none")


def lost_host(page):
    page.get_by_role("link", name="Overview").click()
    print("lose host3", flush=True)
    expect(page.locator("#verdict")).to_contain_text(re.compile("host3 .* is down.*swarmlet node rm"))
    expect(page.locator("#services tr", has_text="shop_web")).to_contain_text("5/5")
    expect(page.locator("#stale")).to_be_hidden()
    shoot(page, "lost-host")


swarmlet("stack deploy --no-resolve-image")
for address in HOSTS:
    threading.Thread(target=send_requests, args=[address], daemon=True).start()
expect.set_options(timeout=90_000)
with sync_playwright() as playwright:
    page = playwright.chromium.launch(executable_path=shutil.which("chromium")).new_page()
    faults = []
    with running("ui") as url:
        page.on("pageerror", lambda error: faults.append(error))
        page.on("console", lambda message: faults.append(message.text))
        page.on("request", lambda request: request.url.startswith(url) or faults.append(request.url))
        page.goto(url)
        for step in [scale_and_search, database, failing_canary, stack_and_crash, backups, lost_host]:
            step(page)
        assert not faults, faults
    expect(page.locator("#stale")).to_be_visible()
    shoot(page, "stale")
