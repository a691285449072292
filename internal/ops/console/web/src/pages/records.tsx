import { useEffect, useRef, useState } from "preact/hooks"
import { get, query, type Message, type Messages, type Problem, type TopicView } from "../api"
import { bytes, count } from "../format"
import { Section, Trouble, useForm } from "../ui"
import { Row } from "./record"

// followed bounds the partitions of a topic whose new messages are shown without being asked for: each look reads all of them.
const followed = 32

type Sought = { from: string; partition: string; key: string; contains: string; scheduled: boolean }

// shownBytes is how much of each record the list asks for. A record that is opened is fetched whole.
const shownBytes = 1024

const budgets = { time: "5 seconds", bytes: "256 MiB" }

// Records browses a topic: the newest, or from an offset or time on. It reads again when published changes.
export function Records({ topic, published }: { topic: TopicView; published: string }) {
  const path = `topics/${encodeURIComponent(topic.name)}/records`
  const [form, set] = useForm({ from: "end", offset: "", time: "", partition: "", key: "", contains: "" })
  const [scheduled, setScheduled] = useState(false)
  const [sought, setSought] = useState<Sought>({ from: "end", partition: "", key: "", contains: "", scheduled })
  const [follow, setFollow] = useState(topic.partitions <= followed)
  const { found, problem, busy, look } = useRecords(path, sought)
  const searching = sought.key !== "" || sought.contains !== "" || sought.scheduled
  useEffect(() => { if (published) void look("again") }, [published])

  // The newest are read again when the topic has changed, until somebody begins to read. While a replica is down they are read again and
  // again: to learn of a change and then to read it would wait for the dead broker twice.
  const newest = sought.from === "end" && !searching
  const state = topic.partition_list.map((p) => `${p.start} ${p.next} ${p.leader}`).join()
  const degraded = topic.degraded > 0
  const seen = useRef(state)
  useEffect(() => {
    const changed = seen.current !== state
    if (!follow || !newest || busy || !(changed || degraded) || problem?.status === 403) return
    const timer = window.setTimeout(() => {
      seen.current = state
      if (changed || !document.hidden) void look("again")
    }, changed ? 0 : 400)
    return () => window.clearTimeout(timer)
  }, [state, degraded, follow, newest, busy, sought])

  const submit = (e: Event) => {
    e.preventDefault()
    const from = form.from === "time" ? new Date(form.time).toISOString() : form.from === "offset" ? form.offset : form.from
    setSought({ from, partition: form.partition, key: form.key, contains: form.contains, scheduled })
  }
  return (
    <Section title="Messages" aside={
      newest && <label class="check"><input type="checkbox" checked={follow} onChange={(e) => setFollow(e.currentTarget.checked)} /> Follow</label>
    }>
      <form class="bar" onSubmit={submit}>
        <label>From <select value={form.from} onChange={set("from")}>
          <option value="end">the newest</option><option value="start">the oldest</option><option value="offset">an offset</option><option value="time">a time</option>
        </select></label>
        {form.from === "offset" && <input inputMode="numeric" pattern="[0-9]+" title="A whole number" required aria-label="Offset" placeholder="Offset" value={form.offset} onInput={set("offset")} />}
        {form.from === "time" && <input type="datetime-local" step="1" max="9999-01-01T00:00" required aria-label="Time" value={form.time} onInput={set("time")} />}
        <label>Partition <select value={form.partition} onChange={set("partition")}>
          <option value="">all</option>{topic.partition_list.map((p) => <option key={p.partition}>{p.partition}</option>)}
        </select></label>
        <input placeholder="Exact key" aria-label="Key" value={form.key} onInput={set("key")} />
        <input placeholder="Contains text" aria-label="Contains" title="In the key, the value or a header's value, in any case" value={form.contains} onInput={set("contains")} />
        {!topic.compacted && (
          <label class="check" title="Published with a delivery time that has not come"><input type="checkbox" checked={scheduled} onChange={(e) => setScheduled(e.currentTarget.checked)} /> Scheduled</label>
        )}
        <button class="main">Show</button>
        <small role="status">{busy === "first" && "Loading …"}</small>
      </form>
      <Trouble problem={problem} />
      {found && found.leaderless.length > 0 && <p class="notice">Some messages are not shown: no leader for partition {found.leaderless.slice(0, 20).join(", ")}.</p>}
      {found?.stopped && <p class="notice">The search stopped at its budget of {budgets[found.stopped]}, so there may be more matches.</p>}
      {found?.records.length === 0 && <p class="empty">{searching ? `No matching message among ${count(found.looked)} scanned${found.next && " so far"}.` : "No messages found."}</p>}
      {found && found.records.length > 0 && (
        <ol class="messages">
          <li class="row head" aria-hidden="true"><span>Partition/offset</span><span>Appended (local time)</span><span>Key</span><span>Value</span></li>
          {found.records.map((m) => <Row key={place(m)} m={m} topic={topic.name} deliverable={!topic.compacted} opened={() => setFollow(false)} />)}
        </ol>
      )}
      {found?.next && (
        <p class="pager">
          <button class="small" onClick={() => { setFollow(false); void look("more") }}>{busy === "more" ? "Loading …" : found.stopped ? "Continue the search" : sought.from === "end" ? "Show older" : "Show newer"}</button>
          {searching && `${count(found.looked)} scanned (${bytes(found.looked_bytes)})`}
        </p>
      )}
    </Section>
  )
}

const place = (m: Message) => `${m.partition}/${m.offset}`

type Look = "first" | "again" | "more"

// useRecords reads what is sought. A new look ends the one before.
function useRecords(path: string, sought: Sought) {
  const [found, setFound] = useState<Messages>()
  const [problem, setProblem] = useState<Problem>()
  const [busy, setBusy] = useState<Look>()
  const last = useRef<AbortController>(undefined)
  const look = async (kind: Look) => {
    last.current?.abort()
    const { signal } = (last.current = new AbortController())
    const before = kind === "more" ? found : undefined
    setBusy(kind)
    if (kind === "first") setFound(undefined)
    try {
      const page = await get<Messages>(path + query({ ...sought, max_bytes: shownBytes, resume: before?.next }), signal)
      setFound(before ? { ...page, records: [...before.records, ...page.records], looked: before.looked + page.looked, looked_bytes: before.looked_bytes + page.looked_bytes } : page)
      setProblem(undefined)
    } catch (e) {
      if (signal.aborted) return
      setProblem(e as Problem)
    }
    setBusy(undefined)
  }
  useEffect(() => {
    void look("first")
    return () => last.current?.abort()
  }, [sought])
  return { found, problem, busy, look }
}
