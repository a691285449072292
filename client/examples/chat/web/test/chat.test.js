// Two pages in Chromium and the Go program chat on a real cluster, while the broker of one page is killed.
// BIN has trunkline, trunklined and examples/chat; SHOTS is a directory for pictures of the page.
import assert from "node:assert/strict"
import { join } from "node:path"
import { createInterface } from "node:readline"
import { after, before, test } from "node:test"
import { setTimeout as sleep } from "node:timers/promises"
import { context } from "esbuild"
import { launch } from "../../../../../internal/ops/console/web/test/browser.js"
import { down, limit, local, start, trunkline } from "../../../../../internal/ops/console/web/test/cluster.js"

let brokers, server, browser, open, wrongs, ann, bob, gus

before(async () => {
  ;({ brokers } = await local("up --listeners mqtt --mqtt-rule chat/{key}=chat --mqtt-rule presence/{key}=presence"))
  await trunkline("kv create presence")
  server = await context({})
  const { port } = await server.serve({ servedir: "dist", host: "127.0.0.1", port: 0 })
  ;({ browser, open, wrongs } = await launch(`http://127.0.0.1:${port}`))
})

after(async () => {
  await browser?.close()
  await server?.dispose()
  down()
})

// step is a test that builds on those before it: after one has failed, the others would only wait.
let failed = false
const step = (name, run) => test(name, async (t) => {
  if (failed) return t.skip("a step before has failed")
  failed = true
  await run(t)
  failed = false
})

// eventually repeats a check until it passes, and throws its last error if it never does.
async function eventually(check) {
  for (const end = Date.now() + limit; ; await sleep(20)) {
    try {
      return await check()
    } catch (e) {
      if (Date.now() > end) throw e
    }
  }
}

async function visitor(name, room = "lobby") {
  const page = await open()
  await page.goto(`/?${new URLSearchParams({ room, brokers: brokers.map((b) => b.mqtt_websocket) })}`)
  await page.getByLabel("Name").fill(name)
  await page.getByRole("button", { name: "Join" }).click()
  return {
    name, page,
    say: (text) => page.evaluate((text) => {
      document.getElementById("text").value = text
      document.getElementById("compose").requestSubmit()
    }, text),
    heard: () => page.locator("#log > *").evaluateAll((lines) => lines.map((l) => `${l.firstChild.textContent}: ${l.lastChild.textContent}`)),
    online: () => page.locator("#users li").allTextContents(),
    broker: async () => {
      const host = (await page.locator("#status.connected").textContent()).split(" ").at(-1)
      return brokers.find((b) => new URL(b.mqtt_websocket).host === host).id
    },
  }
}

function terminal(name) {
  const child = start("examples/chat", "-name", name)
  const heard = [], online = new Set(), left = []
  createInterface({ input: child.stdout }).on("line", (line) => {
    const [, quoted, state] = /^(".*")(?: is (online|offline))?$/.exec(line) ?? []
    if (state === "online") online.add(JSON.parse(quoted))
    else if (state === "offline") online.delete(JSON.parse(quoted)) && left.push(JSON.parse(quoted))
    else heard.push(quoted ? JSON.parse(quoted) : line)
  })
  return { name, child, left, say: (text) => child.stdin.write(`${text}\n`), heard: () => [...heard], online: () => [...online].sort() }
}

const allSee = (users, names) => eventually(async () => {
  for (const user of users) assert.deepEqual(await user.online(), names, `who is online for ${user.name}`)
})
const allHear = (users, line) => eventually(async () => {
  for (const user of users) assert.ok((await user.heard()).includes(line), `${user.name} has not heard ${line}`)
})

step("pages and the Go program see each other online", async () => {
  ann = await visitor("ann")
  await allSee([ann], ["ann"])
  gus = terminal("gus")
  await allSee([ann, gus], ["ann", "gus"])
  bob = await visitor("bob") // learns of both from retained messages
  await allSee([ann, bob, gus], ["ann", "bob", "gus"])
})

step("they share a room and nothing else, and text stays text", async () => {
  const markup = "<img src=x onerror=alert(1)>"
  const eve = await visitor(markup, "kitchen")
  await allSee([eve], [markup])
  await eve.say("it is quiet here")
  await allHear([eve], `${markup}: it is quiet here`)
  await ann.page.getByLabel("Message", { exact: true }).fill("Lunch at noon?")
  await ann.page.keyboard.press("Enter")
  const lines = ["ann: Lunch at noon?"]
  await allHear([ann, bob, gus], lines[0])
  for (const [user, text] of [[gus, "Yes: I am writing from a terminal."], [bob, `Grüezi! Does ${markup} stay text?`], [ann, "It does."]]) {
    await user.say(text)
    lines.push(`${user.name}: ${text}`)
    await allHear([ann, bob, gus], lines.at(-1))
  }
  for (const user of [ann, bob, gus]) assert.deepEqual(await user.heard(), lines)
  assert.equal((await eve.heard()).length, 1)
  for (const { page } of [ann, bob, eve]) assert.equal(await page.locator("img").count(), 0)
  if (process.env.SHOTS) await ann.page.screenshot({ path: join(process.env.SHOTS, "chat.png") })
  await eve.page.close()
})

step("no message is lost, repeated or reordered when the broker of a page is killed", async (t) => {
  const users = [ann, bob, gus], earlier = (await gus.heard()).length
  const victim = await ann.broker()
  // The users do not wait for their messages, so some are in flight at the kill, and others are written without a broker.
  const numbers = []
  const round = async () => {
    numbers.push(String(numbers.length))
    await Promise.all([...users.map((user) => user.say(numbers.at(-1))), sleep(20)])
  }
  while (numbers.length < 20) await round()
  let killed = false
  const kill = local(`kill ${victim}`).finally(() => (killed = true))
  while (!killed && numbers.length < 200) await round()
  await kill
  for (let i = 0; i < 60; i++) await round()
  const written = Date.now()
  for (const user of users) await allHear(users, `${user.name}: ${numbers.at(-1)}`)
  t.diagnostic(`${3 * numbers.length} messages had reached everybody ${Date.now() - written} ms after the last was written`)
  assert.notEqual(await ann.broker(), victim)

  await gus.say("done") // a repetition would come before this
  await allHear(users, "gus: done")
  const transcript = await gus.heard()
  for (const user of users) {
    assert.deepEqual(await user.heard(), transcript, `${user.name} has the same messages in the same order`)
    const own = transcript.slice(earlier, -1).filter((line) => line.startsWith(`${user.name}: `))
    assert.deepEqual(own, numbers.map((n) => `${user.name}: ${n}`))
  }
  await allSee(users, ["ann", "bob", "gus"])
  assert.deepEqual(gus.left, [], "nobody went offline")
})

step("users go offline when they leave or vanish", async () => {
  const cat = await visitor("cat")
  await allSee([ann, cat, gus], ["ann", "bob", "cat", "gus"])
  await cat.page.getByRole("button", { name: "Leave" }).click()
  await cat.page.getByRole("button", { name: "Join" }).waitFor()
  await allSee([ann, gus], ["ann", "bob", "gus"])
  await bob.page.close() // only the will tells the others
  await allSee([ann, gus], ["ann", "gus"])
  assert.deepEqual(gus.left, ["cat", "bob"])
  gus.child.stdin.end()
  await allSee([ann], ["ann"])
})

step("the pages had no errors but the connection to the dead broker", () => {
  assert.deepEqual(wrongs.filter((w) => !/^WebSocket connection to .* failed|^asked for blob:/.test(w)), [])
})
