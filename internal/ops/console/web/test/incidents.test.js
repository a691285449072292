// Works through four incidents in Chromium, using only the console, on a cluster with 2000 topics. Each leads from the overview to
// its cause in at most three clicks. PDF names a file for the picture of the overview in the README.
import assert from "node:assert/strict"
import { randomBytes } from "node:crypto"
import { readFileSync } from "node:fs"
import { after, before } from "node:test"
import { launch, tools } from "./browser.js"
import { down, identity, knows, local, trunkline } from "./cluster.js"

const html = "<img/src=x/onerror=alert(1)>"
const topics = 2000

let browser, wrongs, page, up, admin, watcher, traffic
const { step, button, dialog, row, confirm, photograph } = tools(() => page)
const link = (name, on = page) => on.getByRole("link", { name, exact: true })
const cause = (type) => page.locator(`[data-type="${type}"]`)

// api causes the incidents and checks their outcome. The fixes use only the pages.
async function api(method, path, body, broker = 0) {
  const response = await fetch(`http://${up.brokers[broker].admin}/api/v1/${path}`, { method, headers: { Authorization: `Bearer ${admin.token}` }, body: JSON.stringify(body) })
  const out = await response.json()
  assert.ok(response.ok, `${method} ${path}: ${out.error}`)
  return out
}

async function logIn({ token }) {
  await page.getByLabel("Token").fill(token)
  await button("Log in").click()
  await button("Log out").waitFor()
}

// investigate starts at the overview and follows some clicks.
async function investigate(...clicks) {
  assert.ok(clicks.length <= 3)
  await page.goto("/")
  for (const target of clicks) await target.click()
}

// floodDeadLetters works a queue as a script would, and rejects everything at another broker.
async function floodDeadLetters() {
  const queue = "topics/texts/subscriptions/delivery"
  await api("PUT", queue, { dead_letter_topic: "texts.dead" })
  await api("POST", "topics/texts/records/batch", { records: Array.from({ length: 3000 }, (_, i) => ({ key: `+41${790000000 + i}`, value: i % 30 ? "Your code is 4711" : html })) })
  for (let left = 3000, round = 0; left > 0; round++) {
    assert.ok(round < 1000)
    const { jobs } = await api("POST", `${queue}/lease`, { max: 1000 })
    for (const [reason, bad] of [[html, true], ["the gateway is unreachable", false]]) {
      const leases = jobs.filter((j) => (j.value === html) === bad).map((j) => j.lease)
      assert.deepEqual(await api("POST", `${queue}/settle`, { action: "reject", reason, leases }, 1), { stale: [] })
    }
    left -= jobs.length
  }
}

before(async () => {
  up = await local("up --brokers 3")
  await local("join")
  admin = await identity("on-call", "administer")
  watcher = await identity("watcher", "observe")
  const [billing, acme] = [await identity("billing-team", "consume calls"), await identity("acme", "manage acme.*")]
  await trunkline("access quota acme --records 20")
  await trunkline("access on --yes")
  const named = { calls: 4, texts: 4, "texts.dead": 2, "acme.events": 1, recordings: 1 }
  for (const [name, partitions] of Object.entries(named)) await api("POST", "topics", { name, partitions })
  await api("POST", "topics/calls/records", { partition: 2, key: "+41440000000", value: html })
  billing.start("examples/rating")
  await api("POST", "topics/recordings/records/batch", { records: Array.from({ length: 60 }, () => ({ value_base64: randomBytes(100_000).toString("base64") })) })
  await floodDeadLetters()
  const [calls, events] = [admin.start("trunkline", "pub", "calls", "--key-field", "1"), acme.start("trunkline", "pub", "acme.events")]
  let n = 0
  traffic = setInterval(() => {
    for (let i = 0; i < 40 + 15 * Math.sin(Date.now() / 12_000); i++) calls.stdin.write(`${41440000000 + n++}\n`)
    events.stdin.write("click\n".repeat(20))
  }, 500)
  // The other topics have one replica, and none on the broker that will die, so that two processors can run the cluster.
  await api("POST", "brokers/4", { state: "drained" })
  let created = Object.keys(named).length
  await Promise.all(Array.from({ length: 8 }, async () => { while (created < topics) await api("POST", "topics", { name: `cell.${created++}`, replicas: 1 }) }))
  let open
  ;({ browser, open, wrongs } = await launch(up.console))
  page = await open()
  await page.goto("/")
  await page.getByLabel("Token").waitFor()
  await photograph("login")
  await logIn(admin)
})

after(async () => {
  clearInterval(traffic)
  await browser?.close()
  down()
})

step("lists are sorted across all their pages, and records are found by content", async () => {
  await link("Topics").click()
  await page.getByRole("heading", { name: "2,000 topics" }).waitFor()
  await button("Size").click()
  await page.locator("tbody tr:first-child").getByText("recordings").waitFor()
  await button("Records/s").click()
  await page.locator("tbody tr:first-child").getByText("calls").click()
  await page.getByLabel("Contains").fill("ONERROR")
  await button("Show").click()
  await page.getByRole("button", { name: html }).click()
  const [download] = await Promise.all([page.waitForEvent("download"), button("Download").click()])
  assert.deepEqual([download.suggestedFilename(), readFileSync(await download.path(), "utf8")], ["2-0.bin", html])
})

step("no page transfers more than 200 KB", async (t) => {
  const sizes = []
  for (const [name, place, ...loaded] of [
    ["overview", "/", "overview", "highlights", "history", "quarters"], ["topics", "/topics", "topics"], ["messages", "/topics/recordings", "records", "history"],
    ["partitions", "/topics/calls?tab=partitions", "history"], ["topic-subscriptions", "/topics/texts?tab=subscriptions", "subscriptions"],
    ["dead-letters", "/topics/texts.dead?tab=dead-letters", "dead-letters"], ["subscriptions", "/subscriptions", "subscriptions"],
    ["queue", "/subscriptions/texts?name=delivery", "clients", "history"], ["clients", "/clients", "clients"], ["access", "/access", "access"], ["quota", "/access/acme", "acme", "clients"],
  ]) {
    await page.goto(place)
    const size = await (await page.waitForFunction((loaded) => {
      const byAddress = new Map(performance.getEntriesByType("resource").filter((r) => r.name.includes("/api/")).map((r) => [r.name, r.encodedBodySize]))
      const paths = [...byAddress.keys()].map((address) => new URL(address).pathname)
      return loaded.every((end) => paths.some((p) => p.endsWith(end))) && [...byAddress.values()].reduce((a, b) => a + b)
    }, loaded)).jsonValue()
    assert.ok(size < 200_000, `${place} transfers ${size} bytes`)
    sizes.push(`${name} ${Math.round(size / 1000)}`)
    await photograph(name)
  }
  t.diagnostic(`compressed KB: ${sizes.join(", ")}`)
})

step("a user sees only the buttons that they may use", async () => {
  await button("Log out").click()
  await logIn(watcher)
  for (const place of ["/", "/topics", "/topics/calls", "/subscriptions/calls?name=billing", "/clients", "/access", "/access/acme"]) {
    await page.goto(place)
    await page.locator("tbody tr").first().waitFor()
    assert.deepEqual(await page.locator("main button:not(.sort, .tabs *, .pager *, .bar *)").allInnerTexts(), [], place)
  }
  await button("Log out").click()
  await logIn(admin)
})

if (process.env.PDF) step("the picture for the README", async () => {
  await page.goto("/")
  await cause("subscriptions_held").waitFor()
  await page.emulateMedia({ media: "screen" })
  await page.pdf({ path: process.env.PDF, width: 1280, height: 828, printBackground: true, pageRanges: "1" })
})

step("a flood of dead letters", async () => {
  await investigate(link("texts.dead", page.getByRole("list", { name: "Dead letters" })))
  await row("Reasons", /the gateway is unreachable.*texts \/ delivery2,900/).waitFor()
  await page.getByLabel("Select the gateway is unreachable").check()
  await button("Resend").click()
  await dialog().getByText("Resend 2,900 dead letters?").waitFor()
  await photograph("resend")
  await confirm("Resend")
  await page.getByRole("heading", { name: "100 dead letters" }).waitFor()
  await page.getByLabel(`Select ${html}`).check()
  await button("Discard").click()
  await confirm("Discard")
  await page.getByText("No dead letters are waiting.").waitFor()
  await knows("topic describe texts", ({ partitions }) => partitions.reduce((sum, p) => sum + p.next, 0) === 5900)
})

step("a queue is purged, replayed and deleted, each after a preview", async () => {
  await page.goto("/subscriptions/texts?name=delivery")
  for (const [action, preview] of [["Purge", "backlog of 2,900 messages"], ["Replay", "5,900 messages on 4 partitions"], ["Delete", "backlog of 5,900 messages"]]) {
    await button(action).click()
    await dialog().getByText(preview).waitFor()
    await confirm(action)
  }
  await page.getByText("No subscriptions.").waitFor()
})

step("a tenant over its quota", async () => {
  await investigate(link("Open acme", cause("quota_reached")))
  await row("Quota", /Records per second reached on broker/).waitFor()
  await row("Connections", /trunkline.*acme/).first().getByRole("button").click()
  await confirm("Close the connection")
  await button("Change quota").click()
  await dialog().getByLabel("Records per second").fill("50000")
  await photograph("change-quota")
  await confirm("Save")
  await row("Quota", "reached").waitFor({ state: "detached" })
  await knows("cluster health", (health) => !JSON.stringify(health).includes("quota_reached"))
})

step("a consumer stuck on one record", async () => {
  await investigate(link("Open billing", cause("subscriptions_held")), page.getByRole("button", { name: "Oldest record" }).first())
  await dialog().getByText(html).waitFor()
  await row("Connections", /rating.*in billingbilling-team127\./).first().waitFor()
  await page.waitForFunction(() => document.querySelector(".chart").dataset.samples > 0)
  assert.ok(await page.locator(".chart").first().getAttribute("data-samples") >= 3, "the history begins before the page was opened")
  await photograph("skip")
  await confirm("Skip this record")
  await page.getByText("Skipped offset 0 of partition 2.").waitFor()
  await row("Cursors", /^2[1-9][\d,]{2,}/).waitFor()
  await photograph("subscription")
  await knows("cluster health", (health) => !JSON.stringify(health).includes("subscriptions_held"))
})

step("a dead broker", async () => {
  await fetch(`${up.console}/api/v1/session`, { headers: { Authorization: "Bearer mistyped" } })
  await local("kill 4")
  await investigate(cause("broker_unreachable").getByText(/\d consequence/))
  await cause("broker_unreachable").locator('[data-consequence="under_replicated"]').waitFor()
  assert.equal(await cause("under_replicated").count(), 0, "a consequence is not listed again")
  await page.locator('.findings > li.bad:first-child[data-type="broker_unreachable"]').waitFor()
  assert.deepEqual(await cause("clients_wrong_token").locator(".badge").allInnerTexts(), ["minor"])
  await photograph("dead-broker")
  await button("Decommission broker 4").click()
  await dialog().getByText(/retired permanently/).waitFor()
  await confirm("Decommission")
  await cause("broker_unreachable").waitFor({ state: "detached" })
  assert.equal((await api("GET", "topics?kind=unhealthy")).total, 0)
})

step("nothing was asked of other hosts, and no script failed", () => assert.deepEqual(wrongs, []))
