import { useState } from "preact/hooks"
import { ask, query, topicAPI, type Partition, type Subscriptions, type TopicView } from "../api"
import { bytes, count, plural, rate, short, span } from "../format"
import { useLive, useOnce, usePermissions } from "../live"
import { go, Link, topicPath, useAddress } from "../router"
import { Badge, Dialog, Field, Pager, paged, Section, Table, Trouble } from "../ui"
import { DeadLettersTab } from "./deadletters"
import { TopicHistory } from "./history"
import { Keys, Objects } from "./keys"
import { Publish } from "./publish"
import { Records } from "./records"
import { TopicSubscriptions } from "./subscriptions"
import { kept, TopicForm, TopicState } from "./topics"

const commonTabs = { subscriptions: "Subscriptions", partitions: "Partitions" }
const logTabs = { messages: "Messages", ...commonTabs, "dead-letters": "Dead letters" }
const compactedTabs = { keys: "Keys", objects: "Objects", messages: "Messages", ...commonTabs }

export function TopicPage({ name }: { name: string }) {
  const path = topicAPI(name)
  const { data, problem, again } = useLive<TopicView>(path)
  const may = usePermissions(name)
  const tabs = !may?.read ? commonTabs : data?.compacted ? compactedTabs : logTabs
  const params = useAddress().searchParams
  const tab = Object.keys(tabs).find((t) => t === params.get("tab")) ?? Object.keys(tabs)[0]
  const [open, setOpen] = useState<"publish" | "change" | "delete">()
  const [sent, setSent] = useState("")
  const close = () => setOpen(undefined)
  return (
    <>
      <header class="title">
        <div><h1>{name}</h1> {data?.compacted && <Badge tone="info">compacted</Badge>} {data && <TopicState topic={data} />}</div>
        {data && (
          <span class="actions">
            {may?.publish && <button onClick={() => setOpen("publish")}>Publish message</button>}
            {may?.manage && <><button onClick={() => setOpen("change")}>Change</button><button onClick={() => setOpen("delete")}>Delete</button></>}
          </span>
        )}
      </header>
      <Trouble problem={problem} />
      {sent && <p class="success" role="status">{sent}</p>}
      {data && may && (
        <>
          <dl class="figures">
            {data.compacted
              ? <div title="including the keys that store objects"><dt>Keys</dt><dd>{short(data.keys)}</dd></div>
              : <div><dt>Records</dt><dd>{short(data.records)}</dd></div>}
            <div><dt>Partitions</dt><dd>{count(data.partitions)}</dd></div>
            <div><dt>Replicas</dt><dd>{data.replicas}</dd></div>
            {data.compacted ? <Compaction topic={data} /> : <div><dt>Retention</dt><dd>{kept(data)}</dd></div>}
            {data.kafka_settings && <div><dt>Kafka settings</dt><dd>{data.kafka_settings}</dd></div>}
          </dl>
          <TopicHistory topic={data} />
          <div class="views" role="group" aria-label="Views of the topic">
            {Object.entries(tabs).map(([t, title]) => <Link key={t} to={topicPath(name, { tab: t })} current={t === tab}>{title}</Link>)}
          </div>
          {tab === "keys" && <Keys path={path} />}
          {tab === "objects" && <Objects path={path} />}
          {tab === "messages" && <Records topic={data} published={sent} />}
          {tab === "subscriptions" && <TopicSubscriptions topic={name} compacted={data.compacted} mayCreate={may.read} />}
          {tab === "dead-letters" && <DeadLettersTab topic={name} />}
          {tab === "partitions" && <Partitions all={data.partition_list} compacted={data.compacted} />}
        </>
      )}
      {data && open === "change" && <TopicForm topic={data} close={close} done={again} />}
      {data && open === "publish" && <Publish topic={data} close={close} done={(at) => setSent(`Published at partition ${at.partition}, offset ${at.offset}.`)} />}
      {data && open === "delete" && <Delete topic={data} close={close} />}
    </>
  )
}

// Compaction shows the settings of a compacted topic. The limit applies to each partition, so the fullest one counts.
function Compaction({ topic: t }: { topic: TopicView }) {
  const fullest = Math.max(...t.partition_list.map((p) => p.key_bytes))
  return (
    <>
      {t.log_compaction ? <div><dt>Retention</dt><dd>{kept(t)}</dd></div> : (
        <>
          <div><dt>Limit per partition</dt><dd>{t.retention_bytes ? `${bytes(t.retention_bytes)}, ${Math.floor((100 * fullest) / t.retention_bytes)} % used` : "none"}</dd></div>
          <div><dt>Default TTL</dt><dd>{t.retention_ms ? span(t.retention_ms) : "none"}</dd></div>
        </>
      )}
      <div><dt>Compaction lag</dt><dd>{t.compaction_lag_ms ? span(t.compaction_lag_ms) : "none"}</dd></div>
      <div><dt>Tombstones kept</dt><dd>{span(t.tombstone_retention_ms)}</dd></div>
    </>
  )
}

function Partitions({ all, compacted }: { all: Partition[]; compacted: boolean }) {
  const [from, move] = useState(0)
  return (
    <Section title="Partitions">
      <Table label="Partitions" rows={paged(all, from)} id={(p) => p.partition} empty="" columns={[
        { name: "Partition", of: (p) => <strong>{p.partition}</strong> },
        { name: "Leader", of: (p) => (p.leader ? `broker ${p.leader}` : <Badge tone="bad">none</Badge>) },
        { name: "Replicas", of: replicas },
        { name: "Records/s", number: true, of: (p) => rate(p.records_in_s) },
        compacted ? { name: "Keys", number: true, of: (p) => count(p.keys) } : { name: "First offset", number: true, of: (p) => count(p.start) },
        { name: "Next offset", number: true, of: (p) => count(p.next) },
        { name: "Size", number: true, of: (p) => bytes(p.bytes) },
      ]} />
      <Pager total={all.length} from={from} move={move} />
    </Section>
  )
}

// replicas marks those that lack many records or do not answer.
function replicas(p: Partition) {
  return (
    <span class="replicas">
      {p.replicas.map((r) => (
        <span key={r.broker} class={r.error ? "bad" : r.behind > 1000 ? "warn" : r.broker === p.leader ? "leader" : ""}
          title={r.error ?? (r.behind ? `${count(r.behind)} records behind` : r.broker === p.leader ? "leader" : "in sync")}>
          {r.broker}{r.error ? " down" : r.behind > 1000 && " behind"}
        </span>
      ))}
    </span>
  )
}

function Delete({ topic, close }: { topic: TopicView; close: () => void }) {
  const { name } = topic
  const subscriptions = useOnce<Subscriptions>(`subscriptions${query({ topic: name, brief: true })}`).data
  const [typed, setTyped] = useState("")
  return (
    <Dialog title={`Delete ${name}?`} action="Delete" danger ready={typed === name} close={close} run={async () => {
      await ask("DELETE", topicAPI(name))
      go("/topics")
    }}>
      <p>
        This deletes {topic.compacted ? plural(topic.keys, "key") : plural(topic.records, "record")} ({bytes(topic.bytes)})
        and {subscriptions ? plural(subscriptions.total, "subscription") : "all subscriptions"}. It cannot be undone.
      </p>
      <Field label="Type its name to confirm" value={typed} onInput={(e) => setTyped(e.currentTarget.value)} required />
    </Dialog>
  )
}
