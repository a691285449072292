import { useEffect, useRef, useState } from "preact/hooks"
import { ask, get, query, type Message, type Messages, type Problem, type TopicView } from "../api"
import { count } from "../format"
import { Dialog, Field, Section, Trouble, useForm } from "../ui"
import { Row } from "./record"

// followed bounds the partitions of a topic whose new messages are shown without being asked for: each look reads all of them.
const followed = 32

type Sought = { from: string; partition: string; key: string }

// Records browses a topic: the newest, or from an offset or time on, of all keys or one.
export function Records({ topic }: { topic: TopicView }) {
  const path = `topics/${encodeURIComponent(topic.name)}/records`
  const [form, set] = useForm({ from: "end", offset: "", time: "", partition: "", key: "" })
  const [sought, setSought] = useState<Sought>({ from: "end", partition: "", key: "" })
  const [follow, setFollow] = useState(topic.partitions <= followed)
  const [publishing, setPublishing] = useState(false)
  const [sent, setSent] = useState("")
  const { found, problem, busy, look } = useRecords(path, sought)

  // The newest are read again when the topic has changed, until somebody begins to read. While a replica is down they are read again and
  // again: to learn of a change and then to read it would wait for the dead broker twice.
  const newest = sought.from === "end" && !sought.key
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
    setSought({ from, partition: form.partition, key: form.key })
  }
  return (
    <Section title="Messages" aside={
      <>
        {newest && <label class="check"><input type="checkbox" checked={follow} onChange={(e) => setFollow(e.currentTarget.checked)} /> Follow</label>}
        <button onClick={() => setPublishing(true)}>Publish message</button>
      </>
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
        <button class="main">Show</button>
        <small role="status">{busy === "first" ? "Loading …" : sent}</small>
      </form>
      <Trouble problem={problem} />
      {found && found.leaderless.length > 0 && <p class="notice">Some messages are not shown: no leader for partition {found.leaderless.slice(0, 20).join(", ")}.</p>}
      {found?.records.length === 0 && <p class="empty">{sought.key ? `No message with that key among ${count(found.looked)} scanned${found.next && " so far"}.` : "No messages found."}</p>}
      {found && found.records.length > 0 && (
        <ol class="messages">
          <li class="row head" aria-hidden="true"><span>Partition/offset</span><span>Appended (local time)</span><span>Key</span><span>Value</span></li>
          {found.records.map((m) => <Row key={place(m)} m={m} topic={topic} path={path} opened={() => setFollow(false)} />)}
        </ol>
      )}
      {found?.next && (
        <p class="pager">
          <button class="small" onClick={() => { setFollow(false); void look("more") }}>{busy === "more" ? "Loading …" : sought.from === "end" ? "Show older" : "Show newer"}</button>
          {sought.key && `${count(found.looked)} scanned`}
        </p>
      )}
      {publishing && <Publish path={path} topic={topic} close={() => setPublishing(false)} done={(at) => {
        setSent(`Published at partition ${at.partition}, offset ${at.offset}.`)
        void look("again")
      }} />}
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
      const page = await get<Messages>(path + query({ ...sought, resume: before?.next }), signal)
      setFound(before ? { ...page, records: [...before.records, ...page.records], looked: before.looked + page.looked } : page)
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

type Receipt = { partition: number; offset: number }

function Publish({ path, topic, close, done }: { path: string; topic: TopicView; close: () => void; done: (at: Receipt) => void }) {
  const [form, set] = useForm({ key: "", partition: "", value: "", headers: "" })
  return (
    <Dialog title="Publish a message" action="Publish" close={close} run={async () => {
      const headers = form.headers.split("\n").filter((line) => line.trim()).map((line) => {
        const [, name, value] = /^\s*([^:\s][^:]*?)\s*: ?(.*)$/.exec(line) ?? []
        if (name === undefined) throw new Error(`"${line}" is not a valid header: use name: value`)
        return { name, value }
      })
      done(await ask("POST", path, { value: form.value, key: form.key || undefined, partition: form.partition ? Number(form.partition) : undefined, headers }))
    }}>
      <p class="todo">Every subscription of the topic receives it, like any other message.{topic.compacted && " It replaces the value of its key."}</p>
      <div class="pair">
        <Field label="Key" value={form.key} onInput={set("key")} placeholder={topic.compacted ? "" : "none"} required={topic.compacted} />
        {!topic.compacted && <Field label="Partition" type="number" min={0} max={topic.partitions - 1} value={form.partition} onInput={set("partition")} placeholder="by key" />}
      </div>
      <label class="field"><span>Value</span><textarea rows={6} value={form.value} spellcheck={false} onInput={set("value")} /></label>
      <label class="field"><span>Headers</span><textarea rows={2} value={form.headers} spellcheck={false} placeholder="name: value" onInput={set("headers")} /></label>
    </Dialog>
  )
}
