import { useState } from "preact/hooks"
import { ask, query, type Clients, type Connection } from "../api"
import { bytes, count, label, plural, span } from "../format"
import { useLive, useWho } from "../live"
import { identityPath, Link, subscriptionPath, useListing } from "../router"
import { Dialog, Search, Section, Table, Trouble } from "../ui"

export function ClientsPage() {
  const listing = useListing()
  const { data, problem, again } = useLive<Clients>(`clients${query({ search: listing.search })}`)
  const none = listing.search && "No matches."
  return (
    <>
      <h1>Clients</h1>
      <Trouble problem={problem} />
      {data?.errors.map((e) => <p key={e} class="notice">{e}</p>)}
      <Section title={data ? plural(data.total, "connection") : "Connections"} aside={<Search label="Find a client or consumer" listing={listing} />}>
        <Connections list={data} changed={again} empty={none || "No clients are connected."} />
      </Section>
      <Section title="Named producers">
        <Table label="Named producers" rows={data?.producers} id={(p) => p.name} empty={none || "No named producers."} columns={[
          { name: "Name", of: (p) => p.name },
          { name: "Opened", number: true, of: (p) => (p.opened_ms ? `${span(p.opened_ms)} ago` : "–") },
        ]} />
        {data && <More total={data.total_producers} shown={data.producers.length} />}
      </Section>
    </>
  )
}

export function Connections({ list, changed, empty }: { list: Clients | undefined; changed: () => void; empty: string }) {
  const [closing, setClosing] = useState<Connection>()
  const close = (c: Connection) => <span class="actions"><button class="small" aria-label={`Close ${c.address} on broker ${c.broker}`} onClick={() => setClosing(c)}>Close</button></span>
  return (
    <>
      <Table label="Connections" rows={list?.clients} id={(c) => `${c.broker} ${c.number}`} empty={empty} columns={[
        { name: "Program", of: (c) => <strong><bdi>{c.name || "(no name)"}</bdi></strong> },
        { name: "Protocol", of: (c) => protocols[c.mqtt ? "mqtt" : c.protocol] },
        { name: "Consumers", wide: true, of: consumers },
        { name: "Identity", of: (c) => (c.identity ? <span title={c.credential}><Link to={identityPath(c.identity)}>{c.identity}</Link></span> : <span class="todo">none</span>) },
        { name: "Address", of: (c) => <span title={c.transport}>{c.address}</span> },
        { name: "Broker", number: true, of: (c) => c.broker },
        { name: "Published", hint: "since it connected, and to how many partitions now", number: true, of: (c) => traffic(c, c.published_bytes, c.producing, "partition") },
        { name: "Received", hint: "since it connected; a stream reads a partition or a subscription", number: true, of: (c) => traffic(c, c.delivered_bytes, c.consuming, c.protocol === "kafka" ? "partition" : "stream") },
        { name: "Age", number: true, of: (c) => span(c.connected_ms) },
        ...(useWho().administers ? [{ name: "", of: close }] : []),
      ]} />
      {list && <More total={list.total} shown={list.clients.length} />}
      {closing && (
        <Dialog title={`Close the connection from ${closing.address}?`} action="Close the connection" danger close={() => setClosing(undefined)}
          run={() => ask("POST", "clients/close", { broker: closing.broker, number: closing.number, address: closing.address }).then(changed)}>
          <ul class="says">
            <li class="warn">This ends the connection of <bdi>{label(closing.name)}</bdi> to broker {closing.broker}, and interrupts what it publishes and consumes there.{closing.mqtt && " That causes its will."}</li>
            <li>Most clients connect again at once. To keep one out, suspend its identity.</li>
          </ul>
        </Dialog>
      )}
    </>
  )
}

const protocols = { native: "native", kafka: "Kafka", mqtt: "MQTT", "": "–" }

// A broker that reports no protocol is too old to count bytes.
const traffic = (c: Connection, total: number, open: number, unit: string) => <>{c.protocol ? bytes(total) : "–"}{open > 0 && <div><small>{plural(open, unit)}</small></div>}</>

function consumers({ consumers }: Connection) {
  const path = (c: Connection["consumers"][number]) => (c.topic ? subscriptionPath(c) : `/subscriptions${query({ kind: "group", search: c.subscription })}`)
  return consumers.length > 0 && (
    <ul class="plain">{consumers.map((c) => <li key={path(c) + c.name}><bdi>{label(c.name)}</bdi> <small>in</small> <Link to={path(c)}><bdi>{label(c.subscription)}</bdi></Link></li>)}</ul>
  )
}

const More = ({ total, shown }: { total: number; shown: number }) => (total > shown ? <p class="todo">and {count(total - shown)} more: search to find them</p> : null)
