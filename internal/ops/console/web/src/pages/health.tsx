import type { Cause, Condition, Severity } from "../api"
import { plural } from "../format"
import { identityPath, Link, subscriptionPath, topicPath } from "../router"
import { Badge, Prose, Section, type Tone } from "../ui"

export const severityTones: Record<Severity, Tone> = { critical: "critical", major: "bad", minor: "warn", warning: "info" }

// Health shows each cause once, the most severe first.
export function Health({ causes }: { causes: Cause[] }) {
  return (
    <Section title="Health">
      {causes.length === 0 && <p class="calm">No problems found.</p>}
      <ul class="findings">
        {causes.map((c) => (
          <li key={`${c.resource}/${c.type}`} class={severityTones[c.severity]} data-type={c.type}>
            <Badge tone={severityTones[c.severity]}>{c.severity}</Badge>
            <div>
              <p><Prose text={c.text} /> <Subject of={c} /></p>
              {c.to_do && <p class="todo"><Prose text={c.to_do} /></p>}
              <Consequences of={c} />
            </div>
          </li>
        ))}
      </ul>
    </Section>
  )
}

export function Consequences({ of: { type, consequences } }: { of: Cause }) {
  if (!consequences) return null
  return (
    <details>
      <summary>{plural(consequences.length, consequences.every((c) => c.type === type) ? "similar finding" : "consequence")}</summary>
      <ul class="says">{consequences.map((c) => <li key={c.resource + c.type} data-consequence={c.type}><Prose text={c.text} /> <Subject of={c} /></li>)}</ul>
    </details>
  )
}

// Subject links to the page on which a condition can be examined and fixed.
export function Subject({ of }: { of: Condition }) {
  const [kind, name = "", subscription = ""] = of.resource.split("/")
  if (kind === "subscription") return <Link to={subscriptionPath({ topic: name, subscription })}>Open {subscription}</Link>
  if (kind === "topic") return <Link to={topicPath(name)}>Open {name}</Link>
  if (kind === "identity") return <Link to={identityPath(name)}>Open {name}</Link>
  if (of.type === "broker_unreachable") return <a href="/#brokers">Show brokers</a>
  if (of.type === "under_replicated") return <Link to="/topics?kind=unhealthy">Show topics</Link>
  return of.type.startsWith("transaction") ? <Link to="/transactions">Show transactions</Link> : null
}
