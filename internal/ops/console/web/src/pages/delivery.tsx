import type { ComponentChildren } from "preact"
import { useState } from "preact/hooks"
import { ask, query, type MessageStatus } from "../api"
import { count, label, moment } from "../format"
import { seldom, useLive, usePermissions } from "../live"
import { Badge, Dialog, Field, Section, Table, Trouble, useForm, type Tone } from "../ui"

const tones: Record<string, Tone> = { scheduled: "info", ready: "info", parked: "warn", delayed: "warn", leased: "good", rejected: "bad", exhausted: "bad" }

export const State = ({ of: s }: { of: MessageStatus }) => <Badge tone={tones[s.outcome ?? s.state] ?? "quiet"}>{s.outcome ?? s.state}</Badge>

const waits = (s: MessageStatus) => ["scheduled", "ready", "parked", "delayed"].includes(s.state)

export const when = (time: string | undefined) => (time ? moment(time).replace(/\.\d+$/, "") : "–")

// FindMessage looks up a message by its ID.
export function FindMessage({ topic }: { topic: string }) {
  const [form, set] = useForm({ id: "", subscription: "" })
  const [sought, setSought] = useState<typeof form>()
  return (
    <Section title="Look up a message">
      <form class="bar" onSubmit={(e) => { e.preventDefault(); setSought({ id: form.id.trim(), subscription: form.subscription.trim() }) }}>
        <input required pattern="\s*[tT]\d+-[pP]\d+-[oO]\d+\s*" title="An ID such as t7-p3-o1234" placeholder="ID, such as t7-p3-o1234" aria-label="Message ID" value={form.id} onInput={set("id")} />
        <input placeholder="All shared subscriptions" aria-label="Shared subscription" value={form.subscription} onInput={set("subscription")} />
        <button class="main">Look up</button>
      </form>
      {sought && <Delivery topic={topic} {...sought} />}
    </Section>
  )
}

// Delivery shows the state of a message in each shared subscription, and lets the user cancel or reschedule it there.
export function Delivery({ topic, id, subscription }: { topic: string; id: string; subscription?: string }) {
  const path = `topics/${encodeURIComponent(topic)}/messages/${encodeURIComponent(id)}`
  const { data, problem, again } = useLive<{ statuses: MessageStatus[] }>(path + query({ subscription }), seldom)
  const [open, setOpen] = useState<{ action: "cancel" | "reschedule"; subscription: string }>()
  const [form, set] = useForm({ time: "" })
  const close = () => setOpen(undefined)
  const change = async (more: object) => {
    try {
      await ask("POST", `${path}/${open!.action}`, { subscription: open!.subscription, ...more })
    } finally { // after a refusal too, since the state has changed then
      again()
    }
  }
  const actions = (s: MessageStatus) => waits(s) && (
    <Actions topic={topic} subscription={s.subscription}>
      <button class="small" aria-label={`Reschedule in ${s.subscription}`} onClick={() => setOpen({ action: "reschedule", subscription: s.subscription })}>Reschedule</button>
      <button class="small" aria-label={`Cancel in ${s.subscription}`} onClick={() => setOpen({ action: "cancel", subscription: s.subscription })}>Cancel</button>
    </Actions>
  )
  return (
    <>
      <Trouble problem={problem} />
      {(data || !problem) && <Table label="Delivery" rows={data?.statuses} id={(s) => s.subscription} empty="" columns={[
        { name: "Subscription", of: (s) => <strong>{label(s.subscription)}</strong> },
        { name: "State", of: (s) => <State of={s} /> },
        { name: "Due", hint: "local time", of: (s) => when(s.deliver_at) },
        { name: "Expires", hint: "local time", of: (s) => when(s.expires_at) },
        { name: "Priority", hint: "0 is the most urgent", number: true, of: (s) => s.priority ?? "–" },
        { name: "Attempts", number: true, of: (s) => (s.priority === undefined && !s.outcome ? "–" : count(s.attempts)) },
        { name: "", of: actions },
      ]} />}
      {open?.action === "cancel" && (
        <Dialog title={`Cancel ${id}?`} action="Cancel the message" dismiss="Keep it" danger close={close} run={() => change({})}>
          <p>No worker of {label(open.subscription)} will receive it. If it asks for a receipt, the outcome is “cancelled”.</p>
        </Dialog>
      )}
      {open?.action === "reschedule" && (
        <Dialog title={`Reschedule ${id}`} action="Reschedule" close={close} run={() => change({ deliver_at: form.time ? new Date(form.time) : new Date() })}>
          <Field label={`Deliver in ${open.subscription} at`} hint="Local time. Leave it empty to deliver now." type="datetime-local" step="1" max="9999-01-01T00:00" value={form.time} onInput={set("time")} />
        </Dialog>
      )}
    </>
  )
}

// Actions shows buttons to consumers and publishers. The brokers let a publisher look up only the messages that it may change.
function Actions({ topic, subscription, children }: { topic: string; subscription: string; children: ComponentChildren }) {
  const may = usePermissions(topic, subscription)
  return may?.consume || may?.publish ? <span class="actions">{children}</span> : null
}
