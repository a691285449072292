import { useState } from "preact/hooks"
import { query, type Queue, type Subscription, type Subscriptions } from "../api"
import { count, label, plural, rate, short, span } from "../format"
import { useLive } from "../live"
import { Link, topicPath, useListing } from "../router"
import { Badge, Pager, Search, Section, Table, Trouble, type Column } from "../ui"
import { FindMessage } from "./delivery"

export function SubscriptionsPage() {
  const listing = useListing()
  const { data, problem } = useLive<Subscriptions>(`subscriptions${query({ search: listing.search, from: listing.from })}`)
  return (
    <>
      <h1>Subscriptions</h1>
      <Trouble problem={problem} />
      <Section title={data ? plural(data.total, "subscription") : "Subscriptions"} aside={<Search label="Find a subscription or topic" listing={listing} />}>
        <List data={data} topics empty={listing.search ? "No matching subscriptions or topics." : "No subscriptions."} />
        {data && <Pager total={data.total} {...listing} />}
      </Section>
    </>
  )
}

// TopicSubscriptions shows those of one topic, and the partitions of the one that is chosen.
export function TopicSubscriptions({ topic, chosen }: { topic: string; chosen: string | null }) {
  const [from, move] = useState(0)
  const { data, problem } = useLive<Subscriptions>(`subscriptions${query({ topic, from })}`)
  // A consumer group may have the name of a subscription.
  const named = useLive<Subscriptions>(chosen ? `subscriptions${query({ topic, search: chosen })}` : undefined).data?.subscriptions.filter((s) => s.subscription === chosen)
  return (
    <>
      <Trouble problem={problem} />
      <Section title={data ? plural(data.total, "subscription") : "Subscriptions"}>
        <List data={data} empty="No subscriptions." />
        {data && <Pager total={data.total} from={from} move={move} />}
      </Section>
      {named?.map((one) => (
        <Section key={identity(one)} title={`${one.group ? "Consumer group " : ""}${label(one.subscription)} by partition`}>
          {one.queue && <p class="todo">{more(one, one.queue)}</p>}
          <Table label="Cursors" rows={one.partitions ?? []} id={(p) => p.partition} empty="" columns={[
            { name: "Partition", of: (p) => <strong>{p.partition}</strong> },
            { name: "Cursor", hint: "every message below this offset is done", number: true, of: (p) => count(p.cursor) },
            { name: "Lag", number: true, of: (p) => count(p.lag) },
            { name: "Oldest", number: true, of: (p) => (p.oldest_ms ? span(p.oldest_ms) : "–") },
            ...(one.shared ? [] : [{ name: "Consumer", of: (p: { consumer: string }) => p.consumer ? label(p.consumer) : <span class="todo">none</span> }]),
          ]} />
        </Section>
      ))}
      {data?.subscriptions.some((s) => s.shared) && <FindMessage topic={topic} />}
    </>
  )
}

const identity = (s: Subscription) => `${s.topic}/${s.group ? "group" : "subscription"}/${s.subscription}`

const more = (s: Subscription, q: Queue) => `Workers: ${s.consumers.join(", ") || "none"}. Parked keys: ${count(q.parked_keys)}. ` +
  `Highest attempt count of an open message: ${count(q.most_attempts)}. Dead letters and receipts still to be sent: ${count(q.unsent_letters)}.`

function List({ data, topics, empty }: { data: Subscriptions | undefined; topics?: boolean; empty: string }) {
  const queued = (name: string, hint: string, of: (q: Queue) => number): Column<Subscription> => ({ name, hint, number: true, of: (s) => s.queue && short(of(s.queue)) })
  const columns: Column<Subscription>[] = [
    { name: "Subscription", of: (s) => <><Link to={topicPath(s.topic, { tab: "subscriptions", subscription: s.subscription })}><bdi>{label(s.subscription)}</bdi></Link> {s.shared && <Badge tone="quiet">shared</Badge>}{s.group && <Badge tone="quiet">Kafka group</Badge>}</> },
    ...(topics ? [{ name: "Topic", of: (s: Subscription) => <Link to={topicPath(s.topic)}>{s.topic}</Link> }] : []),
    { name: "Lag", hint: "messages that are not done", number: true, of: (s) => short(s.lag) },
    { name: "Oldest", hint: "age of the first message that is not done", number: true, of: (s) => (s.oldest_ms ? span(s.oldest_ms) : "–") },
    { name: "Done/s", number: true, of: (s) => rate(s.done_in_s) },
    ...(data?.subscriptions.some((s) => s.shared) ? [
      queued("Waiting", "not yet delivered", (q) => q.waiting),
      queued("Leased", "held by workers", (q) => q.leased),
      queued("Delayed", "waiting for a retry", (q) => q.delayed),
      { name: "Dead letters", hint: "records in its dead-letter topic", number: true, of: deadLetters },
    ] : []),
    { name: "Consumers", of: consumers },
  ]
  const incomplete = data?.incomplete_topics ?? []
  const pending = data?.pending_topics ?? 0
  return (
    <>
      {incomplete.length > 0 && (
        <p class="notice">
          Figures are stale or incomplete because a leader is missing or slow: {incomplete.slice(0, 3).join(", ")}{incomplete.length > 3 && ` and ${plural(incomplete.length - 3, "more topic")}`}.
        </p>
      )}
      <Table label="Subscriptions" rows={pending && !data?.total ? undefined : data?.subscriptions} id={identity} columns={columns} empty={empty} />
      {pending > 0 && <p class="todo">Still waiting for {plural(pending, "topic")} …</p>}
    </>
  )
}

function deadLetters(s: Subscription) {
  if (!s.shared) return null
  if (!s.dead_letter_topic) return <span class="todo" title="No dead-letter topic: rejected messages are dropped">–</span>
  return <span title={`In the topic ${s.dead_letter_topic}`}><Link to={topicPath(s.dead_letter_topic)}>{s.dead_letters === null ? "?" : short(s.dead_letters)}</Link></span>
}

function consumers(s: Subscription) {
  if (s.consumers.length === 0) return s.lag > 0 ? <Badge tone="warn">none</Badge> : <span class="todo">none</span>
  return <span title={s.consumers.join(", ")}>{s.consumers.slice(0, 2).map(label).join(", ")}{s.consumers.length > 2 && ` and ${s.consumers.length - 2} more`}</span>
}
