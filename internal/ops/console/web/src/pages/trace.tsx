import { useState } from "preact/hooks"
import { query, topicAPI, type Trace } from "../api"
import { count, label } from "../format"
import { useOnce } from "../live"
import { paged, Pager, Section, Table, Trouble, useForm } from "../ui"
import { State, when } from "./delivery"

const isID = (text: string) => /^t\d+-p\d+-o\d+$/i.test(text.trim())

const instant = (local: string) => (local ? new Date(local).toISOString() : undefined)

// TraceMessages finds messages by an ID or by a key, and shows what has happened to them.
export function TraceMessages({ topic }: { topic: string }) {
  const [form, set] = useForm({ text: "", since: "", until: "" })
  const [path, setPath] = useState<string>()
  const [from, move] = useState(0)
  const { data, problem, again } = useOnce<{ traces: Trace[] }>(path)
  const submit = (e: Event) => {
    e.preventDefault()
    const sought = isID(form.text) ? { id: form.text.trim() } : { key: form.text, since: instant(form.since), until: instant(form.until) }
    const next = `${topicAPI(topic)}/traces${query(sought)}`
    move(0)
    if (next === path) again()
    else setPath(next)
  }
  return (
    <Section title="Trace a message">
      <form class="bar" onSubmit={submit}>
        <input required placeholder="Key, or ID" aria-label="Key or ID to trace" value={form.text} onInput={set("text")} />
        <input type="datetime-local" step="1" max="9999-01-01T00:00" title="Published from (local time)" aria-label="Published from" value={form.since} onInput={set("since")} />
        <input type="datetime-local" step="1" max="9999-01-01T00:00" title="Published until (local time)" aria-label="Published until" value={form.until} onInput={set("until")} />
        <button class="main">Trace</button>
      </form>
      <Trouble problem={problem} />
      {data?.traces.length === 0 && <p>No message with that key was published in that time, or its record and its outcome have been removed.</p>}
      {data && paged(data.traces, from).map((t) => <Steps key={t.id} trace={t} />)}
      {data && <Pager total={data.traces.length} from={from} move={move} />}
    </Section>
  )
}

function Steps({ trace: t }: { trace: Trace }) {
  return (
    <>
      <p><strong>{t.id}</strong>{t.appended_at && ` was published at ${when(t.appended_at)}.`}</p>
      <Table label={`Trace of ${t.id}`} rows={t.steps} id={(s) => t.steps.indexOf(s)} empty="" columns={[
        { name: "Topic", of: (s) => (s.topic ? label(s.topic) : "–") },
        { name: "ID", minor: true, of: (s) => s.id },
        { name: "Subscription", of: (s) => (s.subscription ? label(s.subscription) : "–") },
        { name: "State", of: (s) => <State of={s} /> },
        { name: "Time", hint: "when it ended, or else when it is due; local time", of: (s) => when(s.ended_at ?? s.deliver_at) },
        { name: "Attempts", number: true, of: (s) => count(s.attempts) },
        { name: "Reason", wide: true, of: (s) => s.error ?? s.reason ?? "–" },
      ]} />
    </>
  )
}
