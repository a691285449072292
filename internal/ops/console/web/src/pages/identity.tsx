import { ask, type Priorities, type Rule } from "../api"
import { useWho } from "../live"
import { Dialog, Field, NameField, Prose, useForm } from "../ui"

// roles says what each lets an identity do.
export const roles: Record<string, string> = {
  publish: "Publish to these topics.",
  consume: "Read these topics, and use, move and delete these subscriptions.",
  manage: "Publish and consume; create, change and delete these topics; and grant these rights to others.",
  observe: "Read everything except records.",
  administer: "Full access.",
}

export const onCluster = (role: string) => role === "observe" || role === "administer"

export const takesPrefix = (role: string) => role === "publish" || role === "consume"

// quoted escapes the backticks of a prefix or pattern, which Prose would take for markup.
const quoted = (prefix: string) => JSON.stringify(prefix).replaceAll("`", "\\u0060")

function limitText(r: Rule) {
  if (r.key_prefix) return ` for keys that begin with ${quoted(r.key_prefix)}`
  if (r.key_pattern) return ` for keys that match ${quoted(r.key_pattern)}`
  return r.reply_prefix ? ` for correlation IDs that begin with ${quoted(r.reply_prefix)}` : ""
}

export const ruleText = (r: Rule) => `${r.role}${r.topics && ` \`${r.topics}\``}${r.subscription && ` as \`${r.subscription}\``}${limitText(r)}`

// Doing is what somebody is about to do with an identity.
export type Doing =
  | { what: "create" }
  | { what: "grant" | "suspend" | "resume" | "delete"; name: string }
  | { what: "revoke"; name: string; rule: Rule }
  | { what: "priorities"; name: string; priorities: Priorities }
  | { what: "drop"; name: string; credential: string }
  | { what: "token"; name: string; taken: string[] }
  | { what: "show"; name: string; token: string }

// Step is a dialog that ends with then, which may begin the next.
interface Step { close: () => void; then: (next?: Doing) => void }

const path = (name: string) => `identities/${encodeURIComponent(name)}`

export function Change({ doing, ...step }: { doing: Doing } & Step) {
  const who = useWho()
  if (doing.what === "create") return <Create {...step} />
  const { name } = doing
  const confirm = (title: string, action: string, says: string, method: string, body?: unknown) => (
    <Dialog title={title} action={action} danger={doing.what !== "resume"} close={step.close} run={() => ask(method, path(name), body).then(() => step.then())}>
      <p><Prose text={says} /></p>
      {name === who.identity && <p class="notice">This is your own identity: you may lose access.</p>}
    </Dialog>
  )
  switch (doing.what) {
    case "grant": return <Grant name={name} {...step} />
    case "priorities": return <SetPriorities name={name} now={doing.priorities} {...step} />
    case "token": return <AddToken name={name} taken={doing.taken} {...step} />
    case "show": return (
      <Dialog title={`New token for ${name}`} action="Done" close={step.close}>
        <Field label="Token" readOnly value={doing.token} onFocus={(e) => e.currentTarget.select()} hint="Copy it now. The cluster keeps only its hash, and cannot show it again." />
      </Dialog>
    )
    case "revoke": return confirm(`Revoke from ${name}?`, "Revoke", `The rule ${ruleText(doing.rule)} is revoked within a second, including on open connections.`, "PATCH", { revoke: [doing.rule] })
    case "drop": return confirm(`Drop ${doing.credential} of ${name}?`, "Drop", "Clients that use this credential are disconnected within a second.", "PATCH", { drop_credentials: [doing.credential] })
    case "suspend": return confirm(`Suspend ${name}?`, "Suspend", "Its clients are disconnected within a second. Its rules and credentials are kept.", "PATCH", { suspended: true })
    case "resume": return confirm(`Resume ${name}?`, "Resume", "Its clients can connect again.", "PATCH", { suspended: false })
    case "delete": return confirm(`Delete ${name}?`, "Delete", "Its clients are disconnected, and its rules and credentials are permanently deleted.", "DELETE")
  }
}

function Create({ close, then }: Step) {
  const [form, set] = useForm({ name: "" })
  return (
    <Dialog title="New identity" action="Create" close={close} run={() => ask("POST", "identities", form).then(() => then())}>
      <NameField label="Name" value={form.name} onInput={set("name")} />
      <p class="todo">A new identity has no rights until you grant them, and needs a token to connect.</p>
    </Dialog>
  )
}

function Grant({ name, close, then }: { name: string } & Step) {
  const [form, set] = useForm({ role: "publish", topics: "", subscription: "", limit: "", prefix: "" })
  const rule: Rule = { role: form.role, topics: onCluster(form.role) ? "" : form.topics, subscription: form.role === "consume" ? form.subscription : "" }
  const limited = takesPrefix(form.role) && form.limit !== ""
  if (limited) rule[form.limit === "key" ? "key_prefix" : form.limit === "pattern" ? "key_pattern" : "reply_prefix"] = form.prefix
  const names = { pattern: "[A-Za-z0-9._\\-]*\\*?", title: "A name, or a prefix followed by *" }
  return (
    <Dialog title={`Grant to ${name}`} action="Grant" close={close} run={() => ask("PATCH", path(name), { grant: [rule] }).then(() => then())}>
      <label class="field">
        <span>Role</span>
        <select value={form.role} onChange={set("role")}>{Object.keys(roles).map((r) => <option key={r}>{r}</option>)}</select>
        <small>{roles[form.role]}</small>
      </label>
      {!onCluster(form.role) && <Field label="Topics" required {...names} value={form.topics} onInput={set("topics")} placeholder="calls.*" hint={`${names.title}.`} />}
      {form.role === "consume" && <Field label="Subscriptions" {...names} value={form.subscription} onInput={set("subscription")} placeholder="all" />}
      {takesPrefix(form.role) && (
        <label class="field">
          <span>Records</span>
          <select value={form.limit} onChange={set("limit")}>
            <option value="">all</option>
            <option value="key">those whose keys have a prefix</option>
            <option value="pattern">those whose keys match a pattern with + and #</option>
            <option value="reply">replies whose correlation IDs have a prefix</option>
          </select>
        </label>
      )}
      {limited && <Field label={form.limit === "pattern" ? "Pattern" : "Prefix"} required value={form.prefix} onInput={set("prefix")} placeholder={form.limit === "pattern" ? "meters/{identity}/+" : "{identity}/"} hint={`{identity} stands for ${name}, and {subject} for a member of its fleet. The rule allows no workers, and only subscriptions named ${name}.NAME.`} />}
    </Dialog>
  )
}

function SetPriorities({ name, now, close, then }: { name: string; now: Priorities } & Step) {
  const [form, set] = useForm({ default: `${now.default ?? ""}`, most_urgent: `${now.most_urgent ?? ""}` })
  const level = (text: string) => (text === "" ? null : Number(text))
  const priorities: Priorities = { default: level(form.default), most_urgent: level(form.most_urgent) }
  const range = { type: "number", min: 0, max: 31, placeholder: "not set" } as const
  return (
    <Dialog title={`Priorities of ${name}`} action="Save" close={close} run={() => ask("PATCH", path(name), { priorities }).then(() => then())}>
      <p class="todo">A priority, from 0 (most urgent) to 31, is a record's class under overload, and orders it in work queues. A change also applies to connected clients.</p>
      <Field label="Default priority" {...range} value={form.default} onInput={set("default")} hint="Records without a priority get this one." />
      <Field label="Most urgent priority" {...range} value={form.most_urgent} onInput={set("most_urgent")} hint="While access control is on, a more urgent priority is lowered to this one." />
    </Dialog>
  )
}

const day = 24 * 3600_000

function AddToken({ name, taken, close, then }: { name: string; taken: string[] } & Step) {
  const last = Math.max(0, ...taken.map((t) => Number(/^token-(\d+)$/.exec(t)?.[1] ?? 0)))
  const [form, set] = useForm({ name: `token-${last + 1}`, days: "" })
  return (
    <Dialog title={`Add a token to ${name}`} action="Add" close={close} run={async () => {
      const { token } = await ask<{ token: string }>("POST", `${path(name)}/tokens`, { name: form.name, for_ms: Number(form.days) * day })
      then({ what: "show", name, token })
    }}>
      <NameField label="Token name" value={form.name} onInput={set("name")} />
      <Field label="Expires after (days)" type="number" min={1} max={36500} value={form.days} onInput={set("days")} placeholder="never" />
    </Dialog>
  )
}
