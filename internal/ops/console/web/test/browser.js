// Chromium, and how the tests look at a page. CHROMIUM is the browser, if it is not in PATH.
import assert from "node:assert/strict"
import { existsSync } from "node:fs"
import { delimiter, join } from "node:path"
import { test } from "node:test"
import { chromium } from "playwright-core"
import { limit } from "./cluster.js"

// truth is within how many milliseconds a page says what the cluster knows.
const truth = 2000

function browserPath() {
  if (process.env.CHROMIUM) return process.env.CHROMIUM
  for (const place of process.env.PATH.split(delimiter)) {
    for (const name of ["chromium", "chromium-browser", "google-chrome"]) if (existsSync(join(place, name))) return join(place, name)
  }
  throw new Error("no Chromium in PATH: install it, or set CHROMIUM")
}

// launch returns a browser, a function that opens a page of home, and what pages have done that they should not. Each page is another
// visitor: those of one would share six connections.
export async function launch(home) {
  const browser = await chromium.launch({
    executablePath: browserPath(),
    args: [
      "--no-proxy-server", "--host-resolver-rules=MAP console.test 127.0.0.1", // a name that looks like another machine
      "--disable-gpu", "--disable-quic", "--no-first-run", "--disable-background-networking", "--disable-component-update", "--disable-sync",
    ],
  })
  const wrongs = []
  const open = async () => {
    const page = await browser.newPage({ baseURL: home, viewport: { width: 1280, height: 860 }, locale: "en-GB", timezoneId: "Asia/Kolkata" })
    page.setDefaultTimeout(limit)
    page.on("request", (r) => { if (!r.url().replace(/^blob:/, "").startsWith(home)) wrongs.push(`asked for ${r.url()}`) })
    page.on("pageerror", (e) => wrongs.push(e.message))
    page.on("console", (m) => { if (m.type() === "error" && !m.text().startsWith("Failed to load resource")) wrongs.push(m.text()) })
    page.on("dialog", (d) => { wrongs.push(`a record opened ${d.type()}`); void d.dismiss() })
    return page
  }
  return { browser, open, wrongs }
}

// says asserts that within two seconds the text of an element matches, with its white space as single spaces, and returns how long that
// took. The page counts the time itself, in steps of its own timer: while the machine does not let it run, it is not late.
export async function says(page, selector, pattern) {
  const { text, took } = await page.evaluate(async ([selector, pattern, truth]) => {
    const step = 100
    for (let took = 0; ; took += step) {
      const text = document.querySelector(selector)?.innerText.replace(/\s+/g, " ") ?? ""
      if (pattern.test(text) || took >= truth) return { text, took }
      await new Promise((done) => setTimeout(done, step))
    }
  }, [selector, pattern, truth])
  if (!pattern.test(text)) assert.fail(`after ${truth} ms ${page.url()} does not say ${pattern}, but: ${await page.locator("body").innerText()}`)
  return took
}

// tools returns the helpers of a test file. They work on the page that page returns, unless they are given another.
export function tools(page) {
  // step is a test that builds on those before it: after one has failed, the others would only wait.
  let failed = false
  const step = (name, run) => test(name, async (t) => {
    if (failed) return t.skip("a step before has failed")
    failed = true
    try {
      await run(t)
    } catch (e) {
      t.diagnostic(`${page().url()} says: ${await page().locator("body").innerText()}`)
      throw e
    }
    failed = false
  })
  const button = (name, on = page()) => on.getByRole("button", { name, exact: true })
  const dialog = (on = page()) => on.getByRole("dialog")
  const row = (table, text) => page().getByRole("table", { name: table }).getByRole("row").filter({ hasText: text })

  // confirm submits the dialog and waits until it has gone, or says why it stays.
  async function confirm(action, on = page()) {
    const box = await dialog(on).elementHandle()
    await button(action, dialog(on)).click()
    const trouble = await on.waitForFunction((box) => (box.isConnected ? box.querySelector(".trouble")?.textContent : "none"), box)
    assert.equal(await trouble.jsonValue(), "none")
  }

  // photograph checks that the page fits a phone. With SHOTS, it saves the page narrow and wide, dark and light.
  async function photograph(name) {
    for (const [size, width, height] of [["phone", 390, 1300], ["wide", 1280, 1000]]) {
      await page().setViewportSize({ width, height })
      assert.ok(await page().evaluate(() => document.documentElement.scrollWidth <= innerWidth), `${name} scrolls sideways`)
      for (const colorScheme of process.env.SHOTS ? ["dark", "light"] : []) {
        await page().emulateMedia({ colorScheme })
        await page().screenshot({ path: join(process.env.SHOTS, `${name}-${size}-${colorScheme}.png`) })
      }
    }
  }
  return { step, button, dialog, row, confirm, photograph }
}
