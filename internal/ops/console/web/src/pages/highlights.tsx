import type { ComponentChildren } from "preact"
import type { Highlights } from "../api"
import { label, rate, short, span } from "../format"
import { useLive } from "../live"
import { Link, subscriptionPath, topicPath } from "../router"
import { Section } from "../ui"

// Rankings shows the topics and subscriptions that an operator looks at first.
export function Rankings() {
  const { data } = useLive<Highlights>("highlights", 2000)
  return (
    <div class="charts">
      <Ranking title="Busiest topics" all="/topics?sort=-records_in_s" empty="Nothing is being published."
        rows={data?.busiest.map((t) => [topicPath(t.name), t.name, `${rate(t.records_in_s)} records/s`])} />
      <Ranking title="Furthest behind" all="/subscriptions" empty="All subscriptions have caught up."
        rows={data?.behind.map((s) => [subscriptionPath(s), <><bdi>{label(s.subscription)}</bdi> <small>{s.topic}</small></>, `lag ${short(s.lag)}, oldest ${span(s.oldest_ms)}`])} />
      <Ranking title="Dead letters" all="/subscriptions?kind=shared&sort=-dead_letters" empty="No dead letters are waiting."
        rows={data?.dead_letters.map((s) => [topicPath(s.dead_letter_topic, { tab: "dead-letters" }), s.dead_letter_topic, `${short(s.dead_letters ?? 0)} waiting`])} />
    </div>
  )
}

function Ranking({ title, all, empty, rows }: { title: string; all: string; empty: string; rows: [to: string, name: ComponentChildren, figure: string][] | undefined }) {
  return (
    <Section title={title} aside={<Link to={all}>All</Link>}>
      {rows?.length
        ? <ol class="ranking" aria-label={title}>{rows.map(([to, name, figure]) => <li key={to}><Link to={to}>{name}</Link><span class="number">{figure}</span></li>)}</ol>
        : <p class="empty">{rows ? empty : "Loading …"}</p>}
    </Section>
  )
}
