// Goes through every page in Chromium, against a real cluster of which a broker is killed and comes back.
// BIN has trunkline, trunklined, examples/worker and examples/kafkaapp; SHOTS is a directory for pictures of the pages.
import assert from "node:assert/strict"
import { once } from "node:events"
import { connect } from "node:net"
import { after, before } from "node:test"
import { launch, says, tools } from "./browser.js"
import { down, knows, local, start, trunkline } from "./cluster.js"

const html = "<img/src=x/onerror=alert(1)>"
const places = {
  overview: "/", alarms: "/alarms", topics: "/topics", messages: "/topics/calls", partitions: "/topics/calls?tab=partitions",
  subscriptions: "/subscriptions", clients: "/clients", access: "/access",
}

let browser, open, wrongs, page, up

before(async () => {
  up = await local("up --brokers 3 --listeners mqtt,kafka --set alarms.topic=alarms")
  for (const topic of ["calls --partitions 3", "texts --partitions 1", "texts.dead --partitions 1"]) await trunkline(`topic create ${topic}`)
  // Each partition has a record, or the consumer may be gone before it has a cursor there.
  const records = [[0, "rome", "busy"], [1, "paris", "up"], [2, "berlin", "ringing"], [2, "berlin", html]]
  await trunkline("pub calls --format json --keep-partitions", records.map(([partition, key, value]) => JSON.stringify({ partition, key, value })).join("\n"))
  await trunkline("sub calls --subscription billing --count 4")
  await knows("alarms list", () => true)
  ;({ browser, open, wrongs } = await launch(`http://${up.brokers[0].admin}`))
  page = await open()
})

after(async () => {
  await browser?.close()
  down()
})

const { step, button, dialog, row, confirm, photograph } = tools(() => page)
const broker = (id) => page.getByRole("table", { name: "Brokers" }).getByRole("row").filter({ has: page.locator(`strong:text-is("${id}")`) })
const messages = (n) => page.waitForFunction((n) => document.querySelectorAll(".messages button.row").length === n, n)

step("the overview has all brokers, rates and latency, and the last day", async () => {
  await page.goto("/")
  for (const id of [1, 2, 3]) await broker(id).getByText("serving").waitFor()
  const pub = start("trunkline", "pub", "texts", "--key-field", "1")
  const flow = setInterval(() => pub.stdin.write("+41 hello\n"), 50)
  try {
    await page.getByRole("region", { name: "Records per second" }).getByText(/^Published[1-9]/).waitFor()
    await page.getByRole("region", { name: "Publish latency" }).getByText(/^Median[\d.]+ m?s/).waitFor()
  } finally {
    clearInterval(flow)
    pub.stdin.end()
  }
  await page.getByText("15-minute intervals").click()
  await page.getByRole("table", { name: "Intervals" }).getByRole("row").nth(1).waitFor()
})

step("a topic is created, changed, found and deleted", async () => {
  await page.goto("/topics")
  await button("New topic").click()
  await page.getByLabel("Name").fill("calls")
  await button("Create").click()
  await dialog().getByRole("alert").getByText(/calls/).waitFor()
  await page.getByLabel("Name").fill("invoices")
  await dialog().getByLabel("Partitions").fill("2")
  await confirm("Create")
  for (const [hours, shown] of [["48", "2 d"], ["", "unlimited"]]) {
    await button("Change").click()
    await page.getByLabel("Retention (hours)").fill(hours)
    await confirm("Change")
    await page.locator(".figures").getByText(shown).waitFor()
  }
  await page.goBack()
  await page.getByRole("searchbox").fill("VOI")
  await page.getByRole("heading", { name: "1 topic", exact: true }).waitFor()
  await page.getByRole("link", { name: "invoices" }).click()
  await button("Delete").click()
  assert.ok(await button("Delete", dialog()).isDisabled())
  await page.getByLabel("Type its name").fill("invoices")
  await confirm("Delete")
  await knows("topic list", (topics) => !JSON.stringify(topics).includes("invoices"))
})

step("messages are published and browsed by key, offset and time, and stay text", async () => {
  await page.goto("/topics/calls")
  await page.getByText(html).waitFor()
  await button("Publish message").click()
  await dialog().getByLabel("Key").fill("paris")
  await page.getByLabel("Value").fill('{"id":12345678901234567891}')
  await page.getByLabel("Headers").fill("via: <b>gateway</b>")
  await confirm("Publish")
  await page.getByRole("button", { name: /paris.*"id"/ }).click()
  await page.getByText('"id": 12345678901234567891').waitFor()
  await page.getByText("<b>gateway</b>").waitFor()
  await button("Hex").click()
  await page.getByText("7b 22 69 64").waitFor()
  await page.getByRole("textbox", { name: "Key" }).fill("berlin")
  await button("Show").click()
  await messages(2)
  await page.getByLabel("From").selectOption("an offset")
  await page.getByRole("textbox", { name: "Offset" }).fill("1")
  await button("Show").click()
  await messages(1)
  const appended = await page.locator(".messages time").innerText()
  await page.getByLabel("From").selectOption("a time")
  await page.getByLabel("Time", { exact: true }).fill(appended.slice(0, 16).replace(" ", "T"))
  await page.getByRole("textbox", { name: "Key" }).fill("paris")
  await button("Show").click()
  await page.getByRole("button", { name: /paris.*"id"/ }).waitFor()
  await page.getByLabel("Time", { exact: true }).fill("2999-01-01T00:00")
  await button("Show").click()
  await page.getByText("No matching message among 0 scanned").waitFor()
})

step("a compacted topic shows its keys, objects and deletions as text", async () => {
  await page.goto("/topics")
  await button("New topic").click()
  await page.getByLabel("Name").fill("settings")
  await page.getByLabel("Compacted").check()
  await page.getByLabel("Default TTL").fill("48")
  await confirm("Create")
  const users = Array.from({ length: 51 }, (_, i) => [`user/${100 + i}`, "on"])
  await trunkline("pub settings --format json", [[html, html], ...users].map(([key, value]) => JSON.stringify({ key, value })).join("\n"))
  await trunkline("kv delete settings user/100")
  await page.locator(".figures").filter({ hasText: /Keys51.*Default TTL2 d.*Compaction lag1 min/ }).waitFor()
  await page.reload()
  await button(html).click()
  await page.locator(".whole").filter({ hasText: /revision\d.*expires\d.*sessionnone<img/ }).waitFor()
  await photograph("keys")
  await button("Next").click()
  await messages(1)
  await page.getByRole("searchbox").fill("user/10")
  await messages(9)
  await page.getByRole("link", { name: "Messages" }).click()
  await page.getByRole("button", { name: /user\/100 deleted/ }).waitFor()
  await trunkline("object put settings logo -", "abc")
  await page.getByRole("link", { name: "Objects" }).click()
  await row("Objects", /logo3 Bba7816bf/).waitFor()
  await photograph("objects")
  await page.goto("/topics")
  await row("Topics", /settings compacted.*53 keys.*TTL 2 d/).waitFor()
  await trunkline("topic delete settings")
  assert.deepEqual(wrongs, [])
})

step("a work queue shows its workers and leads to its dead letters", async () => {
  await trunkline("pub texts", "no key\n")
  const worker = start("examples/worker")
  await page.goto("/subscriptions")
  const delivery = row("Subscriptions", "delivery")
  await delivery.locator('[data-name="Consumers"] [title]').waitFor()
  await delivery.locator('[data-name="Dead letters"]').getByRole("link", { name: "1" }).click()
  await page.getByRole("button", { name: /no key/ }).click()
  await page.getByText("no number").last().waitFor()
  worker.kill()
  await page.goBack()
  await page.getByRole("link", { name: "billing" }).click()
  await page.getByRole("table", { name: "Cursors" }).getByRole("row").nth(3).waitFor()
})

step("a scheduled message is found by its record or its ID, rescheduled and cancelled", async () => {
  const worker = start("examples/worker")
  await knows("subscription list texts", (all) => JSON.stringify(all).includes("delivery"))
  const id = (await trunkline("pub texts --key-field 1 --deliver-in 1h --print-ids", "+41 tomorrow\n")).trim()
  await page.goto("/topics/texts")
  await page.getByLabel("Scheduled").check()
  await button("Show").click()
  await messages(1)
  await page.getByRole("button", { name: /published for .* tomorrow/ }).click()
  await page.getByText(`ID ${id}`).waitFor()
  await button("Delivery").click()
  await button("Reschedule in delivery").click()
  await dialog().getByLabel(/Deliver in delivery at/).fill("2100-01-02T03:04")
  await confirm("Reschedule")
  await row("Delivery", /scheduled2100-01-02 03:04:00/).waitFor()
  await photograph("delivery")
  await page.goto("/topics/texts?tab=subscriptions")
  await page.getByLabel("Message ID").fill(id)
  await button("Look up").click()
  await button("Cancel in delivery").click()
  await confirm("Cancel the message")
  await row("Delivery", "cancelled").waitFor()
  await page.getByLabel("Key or ID to trace").fill(id)
  await button("Trace").click()
  await row(`Trace of ${id}`, /deliverycancelled\d{4}-/).waitFor()
  await photograph("trace")
  worker.kill()
})

// No program in BIN keeps a transaction open, so the test supplies the list. The abort reaches the cluster.
step("an open transaction stays text, and can be aborted unless it is decided", async () => {
  await page.goto("/transactions")
  await page.getByText("No open transactions.").waitFor()
  const common = {
    protocol: "kafka", owner: "", client: html, age_ms: 120_000, timeout_ms: 900_000, partitions: [{ topic: "calls", topic_id: 1, partition: 2 }], total_partitions: 1,
  }
  const transactions = [{ ...common, id: "night%20shift", state: "ongoing" }, { ...common, id: "decided", state: "committing" }]
  await page.route((url) => url.pathname === "/api/v1/transactions", (route) => route.fulfill({ json: { total: 2, transactions, unavailable: [3], omitted: 0 } }))
  await row("Transactions", /night%20shift.*ongoing2 min15 min.*<img.*calls\/2/).waitFor()
  await page.getByText("no coordinator responded for partition 3").waitFor()
  await photograph("transactions")
  assert.equal(await button("Abort decided").count(), 0)
  await button("Abort night%20shift").click()
  await button("Abort", dialog()).click()
  await dialog().getByRole("alert").getByText(/abort transaction "night shift": the cluster has never had a transaction/).waitFor()
  await page.unrouteAll({ behavior: "wait" })
})

// An overload on demand would starve the browser too, so the test adds it to the cluster's answer.
step("an overloaded broker shows why, and who is held back", async () => {
  const held_back = [{ account: "", class: 24, bytes: 1024, wait_ms: 2000 }, { account: html, class: 28, bytes: 20 << 20, wait_ms: 120_000 }]
  await page.route((url) => url.pathname === "/api/v1/overview", async (route) => {
    const json = await (await route.fetch()).json()
    json.brokers[1].overload = { cause: "disk", duration_ms: 30_000, class: 24, reduce_percent: 40, delay_ms: 25, held_back, held_back_total: 5 }
    await route.fulfill({ json })
  })
  await page.goto("/")
  await broker(2).getByText("overloaded").waitFor()
  await row("Overload", "2disk2440%25 ms30 s").waitFor()
  await says(page, '[aria-label="Held back"] tbody', /^<img\S+ 28 2 20 MiB 2 min \(no account\) 24 2 1.0 KiB 2 s/)
  await page.getByText("and 3 more").waitFor()
  await photograph("overload")
  await page.unrouteAll({ behavior: "wait" })
  await page.getByRole("heading", { name: "Overload" }).waitFor({ state: "detached" })
})

step("an identity's priorities are set and removed", async () => {
  await trunkline("access create campaigns")
  await page.goto("/access")
  await button("Change the priorities of campaigns").click()
  await page.getByLabel("Default priority").fill("0")
  await page.getByLabel("Most urgent priority").fill("20")
  await button("Save").click()
  await dialog().getByRole("alert").getByText(/would be more urgent/).waitFor()
  await page.getByLabel("Default priority").fill("28")
  await confirm("Save")
  await row("Identities", /campaigns.*default 28most urgent 20/).waitFor()
  await photograph("priorities")
  await button("Change the priorities of campaigns").click()
  await page.getByLabel("Most urgent priority").fill("")
  await confirm("Save")
  await knows("access show campaigns", ({ priorities }) => priorities.default === 28 && priorities.most_urgent === null)
})

step("a broker is drained once it is known what that does", async () => {
  await page.goto("/")
  await button("Drain broker 2").click()
  await dialog().getByText(/Other brokers take over/).waitFor()
  await confirm("Drain")
  await broker(2).getByText("drained").waitFor()
  await broker(1).getByText("needed for the majority").waitFor()
  assert.equal(await page.getByRole("button", { name: /^Drain/ }).count(), 0)
  await broker(3).scrollIntoViewIfNeeded()
  await photograph("drained")
  await button("Make active broker 2").click()
  await confirm("Make active")
  await broker(2).getByText("serving").waitFor()
})

step("every page says within two seconds what the cluster knows, while a broker is killed and comes back", async (t) => {
  const tabs = {}
  const visit = async (name, tab, loaded = "tbody") => {
    tabs[name] = tab
    await tab.goto(places[name])
    await tab.locator(loaded).first().waitFor()
  }
  await visit("alarms", page, "section")
  for (const name of ["overview", "topics", "partitions", "clients"]) await visit(name, await open())
  const times = []
  const then = (...claims) => Promise.all(claims.map(async ([tab, selector, pattern]) => times.push(`${tab} ${await says(tabs[tab], selector, pattern)}`)))
  const three = (state) => ({ brokers }) => brokers.slice(0, 2).every((b) => b.peers?.find((p) => p.broker === 3)?.state === state)
  const third = '[aria-label="Brokers"] tbody tr:nth-child(3)'
  const dead = "broker/3/broker_unreachable"
  const alarm = `[data-alarm="${dead}"]`

  await local("kill 3")
  await knows("cluster status", three("dead"))
  await then(["overview", third, /not responding/], ["clients", "main", /clients of broker 3 are not shown/], ["partitions", "tbody", /(3 down.*){3}/])
  assert.equal(await button("Drain broker 1", tabs.overview).count(), 0, "the majority needs it")
  await knows("topic describe calls", ({ partitions }) => partitions.every((p) => p.leader === 1 || p.leader === 2))
  await then(["partitions", "tbody", /^(?!.*(broker 3|none))0 broker/], ["topics", "tbody", /calls 3 under-replicated/])
  await knows("cluster health", (health) => JSON.stringify(health).includes('"broker_dead"'))
  await then(["overview", '[data-type="broker_unreachable"]', /Broker 3 /])

  await knows("alarms list", ({ alarms }) => alarms.some((a) => a.id === dead && a.consequences?.some((c) => c.type === "under_replicated")))
  await then(["alarms", alarm, /\d consequence/], ["topics", "nav", /Alarms \d/])
  assert.equal(await tabs.alarms.locator('[data-alarm="cluster/under_replicated"]').count(), 0, "what follows from it is no alarm of its own")
  await button(`Acknowledge ${dead}`, tabs.alarms).click()
  await tabs.alarms.getByLabel("Comment").fill("new disk on its way")
  await confirm("Acknowledge", tabs.alarms)
  await then(["alarms", alarm, /Acknowledged by .*new disk on its way/])
  await photograph("alarms")

  await visit("messages", page, ".messages")
  await trunkline("pub calls", "while it is down\n")
  await then(["topics", "tbody", /calls 3 under-replicated 3 3 \S+ 6 /], ["messages", ".messages", /while it is down/])
  await visit("subscriptions", page, 'a :text-is("billing")')
  await trunkline("pub calls", "one more\n")
  await then(["subscriptions", "tbody", /billing calls 3 /])
  await visit("access", page)
  await trunkline("access create night-shift")
  await then(["access", "tbody", /night-shift/])
  await visit("alarms", page, alarm)

  await local("start 3")
  await knows("cluster status", three("alive"))
  await knows("topic describe calls", ({ partitions }) => partitions.every((p) => p.leader && p.states.every((s) => !s.error)))
  await then(["overview", third, /serving/], ["clients", "main", /^Clients \d+ connections/], ["partitions", "tbody", /^0 broker(?!.*down)/], ["topics", "tbody", /calls 3 3 /])
  await knows("alarms list", ({ alarms }) => !alarms.some((a) => a.id === dead))
  await then(["alarms", alarm, /^$/], ["alarms", '[aria-label="History"]', /cleared \w+ broker\/3\/broker_unreachable/])
  t.diagnostic(`true after so many ms: ${times.join(", ")}`)
  for (const tab of Object.values(tabs)) if (tab !== page) await tab.close()
})

step("the keyboard reaches pages, search and dialogs, and nothing is wider than a phone", async () => {
  const focused = (name) => page.waitForFunction((name) => (document.activeElement.ariaLabel ?? document.activeElement.textContent) === name, name)
  await page.setViewportSize({ width: 360, height: 800 })
  for (const place of ["Alarms", "Subscriptions", "Clients", "Access", "Overview", "Topics"]) {
    await page.getByRole("navigation").getByRole("link", { name: place }).press("Enter")
    await page.getByRole("heading", { level: 1, name: place }).waitFor()
    await page.locator("tbody tr").first().waitFor()
    assert.ok(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth), `${place} scrolls sideways`)
  }
  await page.keyboard.press("/")
  await focused("Find a topic")
  await page.keyboard.press("Tab")
  await page.keyboard.press("Enter")
  await button("Cancel").press("Enter")
  await focused("New topic")
  await page.setViewportSize({ width: 1280, height: 860 })
})

step("a page whose own broker is gone says so, and goes on when it is back", async () => {
  await page.goto("/")
  await broker(2).getByText("serving").waitFor()
  await local("kill 1")
  await says(page, ".outage", /serves this page is not responding/)
  await page.locator(".outage").getByRole("link", { name: "broker 2" }).waitFor()
  await local("start 1")
  await page.locator(".outage").waitFor({ state: "detached" })
})

step("a broker is replaced by one that has joined", async () => {
  await local("join")
  await broker(4).getByText("serving").waitFor()
  await button("Replace broker 3").click()
  assert.ok(await button("Replace", dialog()).isDisabled(), "before it is known what that does")
  await page.getByLabel("With").selectOption("4")
  await dialog().getByText(/retired permanently/).waitFor()
  await confirm("Replace")
  await broker(3).waitFor({ state: "detached" })
})

// device connects to a broker with MQTT 5, a session of an hour and a will, and subscribes. Its packets must be shorter than 128 bytes.
async function device(broker, id, filter) {
  const text = (s) => [0, s.length, ...Buffer.from(s)]
  const socket = connect(Number(broker.mqtt.split(":")[1]), "127.0.0.1")
  const exchange = async (type, body) => {
    socket.write(Buffer.from([type, body.length, ...body]))
    return (await once(socket, "data"))[0]
  }
  const connack = await exchange(0x10, [...text("MQTT"), 5, 0x04, 0, 0, 5, 0x11, 0, 0, 0x0e, 0x10, ...text(id), 0, ...text("gone"), ...text(id)])
  assert.equal(connack[3], 0, `${connack}`)
  assert.equal((await exchange(0x82, [0, 1, 0, ...text(filter), 1])).at(-1), 1)
  return socket
}

step("MQTT sessions appear once there are any, stay text, and are found and deleted", async () => {
  await page.goto("/")
  await broker(2).getByText("serving").waitFor()
  const link = page.getByRole("link", { name: "MQTT sessions" })
  assert.equal(await link.count(), 0)
  const parked = await device(up.brokers[0], "meter 1", "gone")
  await once(parked.end(Buffer.from([0xe0, 0])).resume(), "close")
  const phone = await device(up.brokers[1], "../phone", html)
  await page.getByRole("link", { name: "Clients" }).click()
  await row("Connections", /phoneMQTT/).waitFor()
  await link.click()
  await row("Sessions", /meter%201.*offline/).waitFor()
  await photograph("mqtt")
  await button("Connected").click()
  await row("Sessions", "meter").waitFor({ state: "detached" })
  await page.getByRole("link", { name: "../phone" }).click()
  await row("Subscriptions", `${html}1`).waitFor()
  await page.getByText("to broker 2").waitFor()
  await photograph("mqtt-session")

  const dismissed = once(phone, "data")
  await button("Delete").click()
  await confirm("Delete")
  const [[type, , reason]] = await dismissed
  assert.deepEqual([type, reason], [0xe0, 0x98], "DISCONNECT for an administrative action")
  phone.destroy()
  await knows("session describe meter%201", (d) => d.topics[0].behind === 1) // the will
  await page.getByLabel("Client ID prefix").fill("..")
  await page.getByText("No sessions found.").waitFor()
})

step("a Kafka client's records and traffic are shown, and its group moves once it has stopped", async () => {
  await trunkline("topic create orders --partitions 1")
  const app = start("examples/kafkaapp", up.brokers[0].kafka)
  await page.goto("/topics/orders")
  await page.getByRole("button", { name: /0x0{15}2 empty/ }).waitFor()
  await page.getByRole("button", { name: /0x0{15}3 null/ }).click()
  await says(page, ".whole", /value is null.*\(3 as int64\) timestamp 2024-05-06 05:30:00.*retries 0x00000007 \(7 as int32\) header trace null/)
  await photograph("binary")
  await page.goto("/clients")
  for (const column of ["Published", "Received"]) await row("Connections", "shopKafka").locator(`[data-name="${column}"]`).filter({ hasText: /[1-9]\d+ B1 partition/ }).first().waitFor()
  await photograph("clients")
  await page.goto("/subscriptions")
  await page.getByRole("link", { name: "shipping/EU" }).click()
  await button("Replay").click()
  await dialog().getByText("3 messages on 1 partition").waitFor()
  await dialog().getByText("Stop them first").waitFor()
  await photograph("group")
  const refused = await page.request.post("/api/v1/topics/orders/group/seek?name=shipping/EU", { headers: { "X-Trunkline-Console": "1" }, data: { to: "start", force: true } })
  assert.equal((await refused.json()).code, "in_use")
  app.stdin.end()
  await confirm("Replay")
  await button("Set offset").click()
  await page.getByLabel("Next offset").fill("2")
  await dialog().getByText("2 messages will be skipped").waitFor()
  await confirm("Set offset")
  await says(page, '[aria-label="Cursors"] tbody', /^0 2 1 /)
  await page.goto("/")
  await page.locator(".figures").getByText(/\+ \d+ internal/).waitFor()
  await page.getByText(/^lag \d+, oldest \d/).first().waitFor()
  await photograph("overview")
})

step("a work queue is created, and an edit keeps the rest of its policy", async () => {
  await page.goto("/topics/orders?tab=subscriptions")
  await button("New subscription").click()
  await dialog().getByLabel("Name").fill("packing")
  await page.getByLabel("Shared").check()
  await page.getByLabel("Lease (seconds)").fill("1.5")
  await page.getByLabel("Dead-letter topic").fill("texts.dead")
  await photograph("new-subscription")
  await confirm("Create")
  await page.getByRole("link", { name: "packing" }).click()
  await button("Edit policy").click()
  await page.getByLabel("Maximum attempts").fill("4")
  await confirm("Save")
  await knows("subscription policy orders packing", (p) => p.max_attempts === 4 && p.lease_ms === 1500 && p.dead_letter_topic === "texts.dead")
})

step("rights are granted and revoked, and who logs in has theirs", async () => {
  await page.goto("/access")
  await button("New identity").click()
  await dialog().getByLabel("Name").fill("billing")
  await confirm("Create")
  for (const topics of ["calls", "texts*"]) {
    await button("Grant to billing").click()
    await dialog().getByLabel("Role").selectOption("consume")
    await dialog().getByRole("textbox", { name: "Topics" }).fill(topics)
    await confirm("Grant")
  }
  await button("Revoke consume texts* from billing").click()
  await confirm("Revoke")
  await button("Add a token to billing").click()
  await confirm("Add")
  const token = await dialog().locator("input[readonly]").inputValue()
  await confirm("Done")
  await page.getByRole("textbox", { name: "Identity" }).fill("billing")
  await page.getByRole("textbox", { name: "Topic" }).fill("calls")
  await button("Check").click()
  await page.getByRole("status").getByText("no", { exact: true }).waitFor()

  await trunkline("access on --yes")
  await page.locator("input[type=password]").fill(token)
  assert.equal(await page.getByText("plain HTTP").count(), 0, "loopback crosses no network")
  await button("Log in").click()
  await button("Log out").waitFor()
  await page.goto("/")
  await page.getByRole("link", { name: "calls" }).waitFor()
  await page.getByRole("heading", { name: "1 topic", exact: true }).waitFor()
  assert.equal(await page.getByRole("link", { name: "Overview" }).count(), 0, "it does not observe")
  await trunkline("access suspend billing")
  await button("Log in").waitFor()
})

step("the login page warns of plain HTTP on another machine", async () => {
  page = await browser.newPage()
  await page.goto(`http://console.test:${up.brokers[0].admin.split(":")[1]}`)
  await page.getByRole("alert").getByText("plain HTTP").waitFor()
  await photograph("login")
})

step("nothing was asked of other hosts, and no script failed", () => assert.deepEqual(wrongs, []))
