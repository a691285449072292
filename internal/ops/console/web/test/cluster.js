// A cluster of real processes for the tests, and what it says of itself on the command line.
import { execFile, spawn, spawnSync } from "node:child_process"
import { existsSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs"
import { tmpdir } from "node:os"
import { join, resolve } from "node:path"
import { setTimeout as sleep } from "node:timers/promises"

// limit bounds every wait that is not about the console's speed.
export const limit = 90_000

const bin = resolve(process.env.BIN ?? "../../../../bin")
const scratch = mkdtempSync(join(tmpdir(), "trunkline-console-"))
const dir = join(scratch, "cluster")
const env = { ...process.env, TRUNKLINE_CONTEXT: join(dir, "context.json") }
const programs = []

function run(args, input = "") {
  return new Promise((done) => {
    const child = execFile(join(bin, "trunkline"), args, { env, timeout: limit }, (error, stdout) => done({ error, stdout }))
    child.stdin.on("error", () => {}).end(input) // most commands end without reading
  })
}

// trunkline runs a command that has to succeed, and returns what it prints.
export async function trunkline(line, input) {
  const { error, stdout } = await run(line.split(" "), input)
  if (error) throw error
  return stdout
}

// local does something with the processes of the brokers.
export async function local(line) {
  const { error, stdout } = await run(["local", ...line.split(" "), "--dir", dir])
  if (error) throw error
  return stdout && JSON.parse(stdout)
}

// knows returns when the JSON of a command says that something is so. Its exit code does not count: it tells of faults, too.
export async function knows(line, so) {
  for (const end = Date.now() + limit; ; await sleep(100)) {
    const { error, stdout } = await run([...line.split(" "), "--json"])
    if (stdout && so(JSON.parse(stdout))) return
    if (Date.now() > end) throw new Error(`trunkline ${line} never says ${so}: ${stdout} ${error ?? ""}`)
  }
}

// start runs a program of BIN until the tests end.
export const start = (program, ...args) => startIn(env, program, args)

// identity creates one with some rules. It returns its token, and start for programs that use it.
export async function identity(name, ...rules) {
  await trunkline(`access create ${name}`)
  for (const rule of rules) await trunkline(`access grant ${name} ${rule}`)
  const token = (await trunkline(`access add-token ${name}`)).trim()
  const { brokers, ca } = JSON.parse(readFileSync(env.TRUNKLINE_CONTEXT))
  const file = join(scratch, name)
  writeFileSync(`${file}.token`, token)
  writeFileSync(`${file}.json`, JSON.stringify({ brokers, ca: resolve(dir, ca), token_file: `${file}.token` }))
  return { token, start: (program, ...args) => startIn({ ...env, TRUNKLINE_CONTEXT: `${file}.json` }, program, args) }
}

function startIn(env, program, args) {
  const child = spawn(join(bin, program), args, { env, stdio: ["pipe", "pipe", "ignore"] })
  child.stdout.resume() // output that nobody reads must not block the program
  child.stdin.on("error", () => {})
  programs.push(child)
  return child
}

export function down() {
  for (const child of programs.splice(0)) child.kill("SIGKILL")
  if (existsSync(dir)) spawnSync(join(bin, "trunkline"), ["local", "down", "--dir", dir], { stdio: ["ignore", "ignore", "inherit"], timeout: limit })
  rmSync(scratch, { recursive: true, force: true })
}

// Brokers outlive who has started them.
process.on("exit", down)
for (const signal of ["SIGINT", "SIGTERM"]) process.on(signal, () => process.exit(1))
