import { useState } from "preact/hooks"
import { query, type Queue, type Subscription, type Subscriptions } from "../api"
import { label, plural, rate, short, span } from "../format"
import { useLive } from "../live"
import { Link, subscriptionPath, topicPath, useListing, type Listing } from "../router"
import { Badge, Kinds, Pager, Search, Section, Table, Trouble, type Column } from "../ui"
import { FindMessage } from "./delivery"
import { TraceMessages } from "./trace"
import { NewSubscription } from "./policy"

export function SubscriptionsPage() {
  const listing = useListing("-oldest_ms")
  const { data, problem } = useLive<Subscriptions>(`subscriptions${query({ ...listing.params, brief: true })}`)
  return (
    <>
      <h1>Subscriptions</h1>
      <Trouble problem={problem} />
      <Section title={data ? plural(data.total, "subscription") : "Subscriptions"} aside={
        <><Kinds kinds={{ exclusive: "Exclusive", shared: "Shared", group: "Kafka groups" }} listing={listing} /><Search label="Find a subscription or topic" listing={listing} /></>
      }>
        <List data={data} listing={listing} topics />
      </Section>
    </>
  )
}

export function TopicSubscriptions({ topic, compacted, mayCreate }: { topic: string; compacted: boolean; mayCreate: boolean }) {
  const listing = useListing("subscription")
  const [creating, setCreating] = useState(false)
  const { data, problem, again } = useLive<Subscriptions>(`subscriptions${query({ ...listing.params, topic, brief: true })}`)
  return (
    <>
      <Trouble problem={problem} />
      <Section title={data ? plural(data.total, "subscription") : "Subscriptions"} aside={mayCreate && <button onClick={() => setCreating(true)}>New subscription</button>}>
        <List data={data} listing={listing} />
      </Section>
      {creating && <NewSubscription topic={topic} compacted={compacted} close={() => setCreating(false)} done={again} />}
      {data?.subscriptions.some((s) => s.shared) && <FindMessage topic={topic} />}
      {data?.subscriptions.some((s) => s.shared) && <TraceMessages topic={topic} />}
    </>
  )
}

export const Kind = ({ of }: { of: Subscription }) => (of.shared || of.group ? <Badge tone="quiet">{of.shared ? "shared" : "Kafka group"}</Badge> : null)

function List({ data, listing, topics }: { data: Subscriptions | undefined; listing: Listing; topics?: boolean }) {
  const queued = (name: string, hint: string, of: (q: Queue) => number): Column<Subscription> => ({ name, hint, number: true, minor: true, of: (s) => s.queue && short(of(s.queue)) })
  const columns: Column<Subscription>[] = [
    { name: "Subscription", sort: "subscription", of: (s) => <><Link to={subscriptionPath(s)}><bdi>{label(s.subscription)}</bdi></Link> <Kind of={s} /></> },
    ...(topics ? [{ name: "Topic", sort: "topic", of: (s: Subscription) => <Link to={topicPath(s.topic)}>{s.topic}</Link> }] : []),
    { name: "Lag", sort: "lag", hint: "messages that are not done, except scheduled jobs", number: true, of: (s) => short(s.lag) },
    { name: "Oldest", sort: "oldest_ms", hint: "how long the first message that is not done has been due", number: true, of: (s) => (s.oldest_ms ? span(s.oldest_ms) : "–") },
    { name: "Done/s", sort: "done_in_s", number: true, of: (s) => rate(s.done_in_s) },
    ...(data?.subscriptions.some((s) => s.shared) ? [
      queued("Ready", "due, and waiting for a worker or for their key", (q) => q.ready),
      queued("Scheduled", "waiting for their delivery time or for a retry", (q) => q.scheduled),
      queued("Running", "leased to workers", (q) => q.running),
      { name: "Dead letters", sort: "dead_letters", hint: "neither resent nor discarded", number: true, of: deadLetters },
    ] : []),
    { name: "Consumers", sort: "consumer_count", of: consumers },
  ]
  const incomplete = data?.incomplete_topics ?? []
  return (
    <>
      {incomplete.length > 0 && (
        <p class="notice">
          Figures are incomplete because a leader is missing or slow: {incomplete.slice(0, 3).join(", ")}{incomplete.length > 3 && " and more"}.
        </p>
      )}
      <Table label="Subscriptions" rows={data?.subscriptions} id={subscriptionPath} columns={columns} listing={listing}
        empty={listing.search || listing.kind ? "No matching subscriptions or topics." : "No subscriptions."} />
      {data && <Pager total={data.total} {...listing} />}
    </>
  )
}

export function deadLetters(s: Subscription) {
  if (!s.shared) return null
  if (!s.dead_letter_topic) return <span class="todo" title="No job has failed yet, or the policy drops failed jobs">–</span>
  return <span title={`In the topic ${s.dead_letter_topic}`}><Link to={topicPath(s.dead_letter_topic, { tab: "dead-letters" })}>{s.dead_letters === null ? "?" : short(s.dead_letters)}</Link></span>
}

function consumers(s: Subscription) {
  if (s.consumers.length === 0) return s.lag > 0 ? <Badge tone="warn">none</Badge> : <span class="todo">none</span>
  return <span title={s.consumers.join(", ")}>{s.consumers.map(label).join(", ")}{s.consumer_count > s.consumers.length && ` and ${s.consumer_count - s.consumers.length} more`}</span>
}
