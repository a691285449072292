import { useState } from "preact/hooks"
import { ask, query, type Topic } from "../api"
import { bytes, count, plural, rate, short, span } from "../format"
import { useLive, useWho } from "../live"
import { go, Link, topicPath, useListing } from "../router"
import { Badge, Dialog, Field, Kinds, NameField, Pager, Search, Section, Table, Trouble, useForm } from "../ui"

export function TopicsPage() {
  const listing = useListing("name")
  const who = useWho()
  const [creating, setCreating] = useState(false)
  const { data, problem } = useLive<{ total: number; topics: Topic[] }>(`topics${query(listing.params)}`)
  return (
    <>
      <h1>Topics</h1>
      <Trouble problem={problem} />
      <Section title={data ? plural(data.total, "topic") : "Topics"} aside={
        <>
          <Kinds kinds={{ log: "Logs", queue: "Queues", bucket: "Buckets", unhealthy: "Unhealthy" }} listing={listing} />
          <Search label="Find a topic" listing={listing} />
          {who.managed.length > 0 && <button class="main" onClick={() => setCreating(true)}>New topic</button>}
        </>
      }>
        <Table label="Topics" rows={data?.topics} id={(t) => t.name} listing={listing} empty={listing.search || listing.kind ? "No matching topics." : "No topics."} columns={[
          { name: "Topic", sort: "name", of: (t) => <><Link to={topicPath(t.name)}>{t.name}</Link> {t.compacted && <Badge tone="info">compacted</Badge>} <TopicState topic={t} /></> },
          { name: "Partitions", sort: "partitions", number: true, of: (t) => count(t.partitions) },
          { name: "Replicas", sort: "replicas", number: true, minor: true, of: (t) => count(t.replicas) },
          { name: "Records/s", sort: "records_in_s", number: true, of: (t) => rate(t.records_in_s) },
          { name: "Records", sort: "records", number: true, of: (t) => (t.compacted ? `${short(t.keys)} ${t.keys === 1 ? "key" : "keys"}` : short(t.records)) },
          { name: "Bytes/s", sort: "bytes_in_s", number: true, minor: true, of: (t) => bytes(t.bytes_in_s ?? 0) },
          { name: "Size", sort: "bytes", hint: "of one replica of each partition", number: true, of: (t) => bytes(t.bytes) },
          { name: "Limits", hint: "retention or, in a bucket, the default TTL and the size limit per partition", number: true, minor: true, of: (t) => (t.compacted && !t.log_compaction ? keyLimits(t) : kept(t)) },
        ]} />
        {data && <Pager total={data.total} {...listing} />}
      </Section>
      {creating && <TopicForm close={() => setCreating(false)} done={(name) => go(topicPath(name))} />}
    </>
  )
}

// TopicState says what is wrong with a topic, if anything is.
export function TopicState({ topic: t }: { topic: Topic }) {
  if (t.leaderless) return <Badge tone="bad">{plural(t.leaderless, "partition")} without a leader</Badge>
  return t.degraded ? <Badge tone="warn">{count(t.degraded)} under-replicated</Badge> : null
}

export const kept = (t: Topic) => [t.queue_retention && "until done", t.retention_ms && span(t.retention_ms), t.retention_bytes && bytes(t.retention_bytes)].filter(Boolean).join(", ") || "unlimited"

const keyLimits = (t: Topic) => [t.retention_ms && `TTL ${span(t.retention_ms)}`, t.retention_bytes && `at most ${bytes(t.retention_bytes)}`].filter(Boolean).join(", ") || "unlimited"

const hour = 3600_000
const mebibyte = 2 ** 20

// TopicForm creates a topic or, given one, changes it. Only what was changed here is sent: somebody else may change the rest meanwhile.
export function TopicForm({ topic, close, done }: { topic?: Topic; close: () => void; done: (name: string) => void }) {
  const limit = (n: number | undefined, unit: number) => (n ? String(Number((n / unit).toPrecision(6))) : "")
  const [before] = useState({
    name: topic?.name ?? "", partitions: String(topic?.partitions ?? 4), replicas: String(topic?.replicas ?? ""),
    hours: limit(topic?.retention_ms, hour), size: limit(topic?.retention_bytes, mebibyte),
    lag: limit(topic?.compaction_lag_ms, 1000), tombstones: limit(topic?.tombstone_retention_ms, hour),
  })
  const [compacted, setCompacted] = useState(topic?.compacted ?? false)
  const [wasQueue] = useState(topic?.queue_retention ?? false)
  const [wantsQueue, setQueue] = useState(wasQueue)
  const queue = wantsQueue && !compacted
  const bucket = compacted && !topic?.log_compaction
  const [form, set] = useForm(before)
  const shrinks = (field: "hours" | "size") => Number(form[field]) > 0 && Number(form[field]) < (Number(before[field]) || Infinity)
  const run = async () => {
    const value = (field: keyof typeof form, unit = 1) => (form[field] === (topic ? before[field] : "") ? undefined : Math.ceil(Number(form[field]) * unit))
    const body = {
      partitions: value("partitions"), replicas: value("replicas"), retention_ms: queue ? undefined : value("hours", hour), retention_bytes: value("size", mebibyte),
      queue_retention: queue === wasQueue ? undefined : queue,
      ...(compacted && { compaction_lag_ms: value("lag", 1000), tombstone_retention_ms: value("tombstones", hour) }),
    }
    if (!topic) await ask("POST", "topics", { name: form.name, compacted, ...body })
    else if (Object.values(body).some((v) => v !== undefined)) await ask("PATCH", `topics/${encodeURIComponent(topic.name)}`, body)
    done(form.name)
  }
  return (
    <Dialog title={topic ? `Change ${topic.name}` : "New topic"} action={topic ? "Change" : "Create"} close={close} run={run}>
      {!topic && <NameField label="Name" value={form.name} onInput={set("name")} />}
      {!topic && <label class="check"><input type="checkbox" checked={compacted} onChange={(e) => setCompacted(e.currentTarget.checked)} /> Compacted: keep the latest value of each key</label>}
      {!compacted && <label class="check"><input type="checkbox" checked={queue} onChange={(e) => setQueue(e.currentTarget.checked)} /> Queue: keep each record until every subscription is done with it</label>}
      <div class="pair">
        <Field label="Partitions" type="number" min={topic?.partitions ?? 1} max={4096} value={form.partitions} onInput={set("partitions")} required
          disabled={topic && bucket} hint={bucket ? "Cannot be changed later." : "Can be increased later, but not decreased."} />
        <Field label="Replicas" type="number" min={1} max={7} value={form.replicas} onInput={set("replicas")} placeholder="3, or one for each broker" required={!!topic} />
      </div>
      <div class="pair">
        <Field label={bucket ? "Default TTL (hours)" : "Retention (hours)"} type="number" min={0} step="any" value={queue ? "" : form.hours} onInput={set("hours")} placeholder="unlimited" disabled={queue} />
        <Field label={`${bucket || queue ? "Limit" : "Retention"} per partition (MiB)`} type="number" min={0} step="any" value={form.size} onInput={set("size")} placeholder="unlimited" />
      </div>
      {compacted && (
        <div class="pair">
          <Field label="Compaction lag (seconds)" type="number" min={0} step="any" value={form.lag} onInput={set("lag")} placeholder={bucket ? "60" : "0"} />
          <Field label="Keep tombstones (hours)" type="number" min={0} step="any" value={form.tombstones} onInput={set("tombstones")} placeholder="24" />
        </div>
      )}
      {topic && bucket && form.hours !== before.hours && <p class="notice">The new TTL applies only to later writes.</p>}
      {topic && bucket && shrinks("size") && <p class="notice">A partition at the limit keeps its keys, but refuses writes that would make it grow.</p>}
      {topic && Number(form.partitions) > topic.partitions && <p class="notice">Keys move to other partitions: their new records may be read before their old ones.</p>}
      {queue && Number(form.size) > 0 && <p class="notice">A partition at the limit keeps its records, but refuses publishes.</p>}
      {topic && !bucket && !queue && (shrinks("hours") || shrinks("size") || (wasQueue && Number(form.size) > 0)) && <p class="notice">Records beyond the new limit are permanently deleted, even if they are unread.</p>}
    </Dialog>
  )
}
