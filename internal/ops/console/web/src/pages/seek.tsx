// The dialogs that move or delete a subscription. Each says what it will do before it can be confirmed.
import type { ComponentChildren } from "preact"
import { useState } from "preact/hooks"
import { ask, query, topicAPI, type Cursor, type Messages, type SeekResult, type Subscription } from "../api"
import { count, label, moment, plural } from "../format"
import { useOnce } from "../live"
import { go, topicPath } from "../router"
import { Dialog, Field, Trouble, useForm } from "../ui"
import { Whole } from "./record"

interface Props { of: Subscription; close: () => void; done: (outcome: string) => void }

const path = (s: Subscription) => `${topicAPI(s.topic)}/subscriptions/${encodeURIComponent(s.subscription)}`

// Seek previews a move with a dry run. Without a target it cannot be confirmed.
function Seek({ of, close, done, title, action, target, effect, outcome, children }: Props & {
  title: string; action: string; target: object | undefined; effect: (r: SeekResult) => string; outcome: (r: SeekResult) => string; children?: ComponentChildren
}) {
  const address = of.group ? `${topicAPI(of.topic)}/group/seek${query({ name: of.subscription })}` : `${path(of)}/seek`
  const blocked = !!of.group && of.consumer_count > 0
  const send = (dry_run: boolean, signal?: AbortSignal) => ask<SeekResult>("POST", address, { ...target, force: true, dry_run }, signal)
  const { data, problem } = useOnce(JSON.stringify(target), (signal) => send(true, signal))
  const interruption = of.shared
    ? "Workers stay connected, but lose their leases on discarded messages, which cancels their handlers."
    : "Consumers are interrupted and continue at the new position, even if they have already processed later records."
  return (
    <Dialog title={title} action={action} danger ready={!!data?.partitions && !blocked} close={close} run={async () => done(outcome(await send(false)))}>
      {children}
      <Trouble problem={problem} />
      {data?.partitions === 0 && <p class="notice">This would change nothing.</p>}
      {!!data?.partitions && <ul class="says"><li class="warn">{effect(data)}</li>{!blocked && (of.consumer_count > 0 || !!of.queue?.running) && <li>{interruption}</li>}</ul>}
      {blocked && <p class="notice">The group has active consumers. Stop them first, because they would overwrite the new offsets.</p>}
      {target && !data && !problem && <p class="empty">Checking the impact …</p>}
    </Dialog>
  )
}

const minutes = { "the last 5 minutes": 5, "the last hour": 60, "the last day": 24 * 60 }

export function Replay(props: Props) {
  const [opened] = useState(Date.now())
  const [choice, setChoice] = useState("60")
  const [time, setTime] = useState("")
  const to = choice === "start" ? choice : new Date(choice === "time" ? time : opened - Number(choice) * 60_000).toJSON()
  return (
    <Seek {...props} title={`Replay ${label(props.of.subscription)}?`} action="Replay" target={to ? { to, rewind_only: true } : undefined}
      effect={(r) => `${plural(r.replayed, "message")} on ${plural(r.partitions, "partition")} will be delivered again.` +
        (props.of.shared ? " Unfinished messages are kept." : "")}
      outcome={(r) => `Replaying ${plural(r.replayed, "message")}.`}>
      <label class="field">
        <span>Messages of</span>
        <select value={choice} onChange={(e) => setChoice(e.currentTarget.value)}>
          {Object.entries(minutes).map(([name, n]) => <option key={n} value={n}>{name}</option>)}
          <option value="time">the time since …</option><option value="start">the whole topic</option>
        </select>
      </label>
      {choice === "time" && <Field label="Local time" type="datetime-local" step="1" required value={time} onInput={(e) => setTime(e.currentTarget.value)} />}
    </Seek>
  )
}

export function Purge(props: Props) {
  const { of } = props
  return (
    <Seek {...props} title={`Purge ${label(of.subscription)}?`} action="Purge" target={{ to: "end" }} outcome={() => "The backlog was purged."}
      effect={() => `The backlog of ${plural(of.lag, "message")} will not be delivered to this subscription.` + (of.shared ? " That includes scheduled ones. They get their receipts, but no dead letters." : "")} />
  )
}

export function SetOffset(props: Props) {
  const [form, set] = useForm({ partition: "0", offset: "" })
  const complete = Object.values(form).every((text) => /^\d+$/.test(text))
  return (
    <Seek {...props} title={`Set an offset of ${label(props.of.subscription)}?`} action="Set offset" target={complete ? { partition: Number(form.partition), to: form.offset } : undefined}
      effect={(r) => (r.replayed ? `${plural(r.replayed, "message")} will be delivered again.` : `${plural(r.skipped, "message")} will be skipped.`)}
      outcome={() => `Moved partition ${form.partition}.`}>
      <div class="pair">
        <Field label="Partition" type="number" min={0} required value={form.partition} onInput={set("partition")} />
        <Field label="Next offset to consume" type="number" min={0} required value={form.offset} onInput={set("offset")} />
      </div>
    </Seek>
  )
}

// Inspect shows the record at a cursor, and offers to skip it.
export function Inspect({ at, skippable, ...props }: Props & { at: Cursor; skippable: boolean }) {
  const { data, problem } = useOnce<Messages>(`${topicAPI(props.of.topic)}/records${query({ partition: at.partition, from: at.cursor, limit: 1, max_bytes: 32 << 10 })}`)
  const record = data?.records[0]
  const title = `Partition ${at.partition}, offset ${count(at.cursor)}`
  const shown = record?.offset === at.cursor
    ? <div><small>Appended {moment(record.appended)}</small><Whole m={record} /></div>
    : <p class="todo">{problem?.message ?? (data ? "This offset has no record any more." : "Loading …")}</p>
  if (!skippable) return <Dialog title={title} action="Close" close={props.close}>{shown}</Dialog>
  return (
    <Seek {...props} title={title} action="Skip this record" target={{ partition: at.partition, skip: at.cursor }}
      effect={() => `If you skip it, ${label(props.of.subscription)} counts this record as done.`} outcome={() => `Skipped offset ${count(at.cursor)} of partition ${at.partition}.`}>
      {shown}
    </Seek>
  )
}

export function Delete({ of, close }: Props) {
  return (
    <Dialog title={`Delete ${of.subscription}?`} action="Delete" danger ready={of.consumer_count === 0} close={close} run={async () => {
      await ask("DELETE", path(of))
      go(topicPath(of.topic, { tab: "subscriptions" }))
    }}>
      <p>This deletes its position{of.shared && " and its policy"}, with a backlog of {plural(of.lag, "message")}. A consumer that uses the name again starts a new subscription.</p>
      {!!of.queue?.running && <p class="notice">Workers hold leases on {plural(of.queue.running, "message")}, which they could not settle any more.</p>}
      {of.consumer_count > 0 && <p class="notice">It has {plural(of.consumer_count, "consumer")}, which would create it again. Stop them, or suspend their identity.</p>}
    </Dialog>
  )
}
