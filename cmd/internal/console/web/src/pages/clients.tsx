import { query, type Clients } from "../api"
import { count, plural, span } from "../format"
import { useLive } from "../live"
import { useListing } from "../router"
import { Badge, Search, Section, Table, Trouble } from "../ui"

export function ClientsPage() {
  const listing = useListing()
  const { data, problem } = useLive<Clients>(`clients${query({ search: listing.search })}`)
  const none = listing.search && "No matches."
  return (
    <>
      <h1>Clients</h1>
      <Trouble problem={problem} />
      {data?.errors.map((e) => <p key={e} class="notice">{e}</p>)}
      <Section title={data ? plural(data.total, "connection") : "Connections"} aside={<Search label="Find a client" listing={listing} />}>
        <Table label="Connections" rows={data?.clients} id={(c) => `${c.broker} ${c.address} ${c.name}`} empty={none || "No clients are connected."} columns={[
          { name: "Client", of: (c) => <><strong><bdi>{c.name || "(no name)"}</bdi></strong> {c.mqtt && <Badge tone="quiet">MQTT</Badge>}</> },
          { name: "Identity", of: (c) => c.identity ? <span title={c.credential}>{c.identity}</span> : <span class="todo">none</span> },
          { name: "Address", of: (c) => c.address },
          { name: "Broker", number: true, of: (c) => c.broker },
          { name: "Publishing", hint: "partitions", number: true, of: (c) => count(c.producing) },
          { name: "Reading", hint: "partitions or subscriptions", number: true, of: (c) => count(c.consuming) },
          { name: "Connected for", number: true, of: (c) => span(c.connected_ms) },
        ]} />
        {data && <More total={data.total} shown={data.clients.length} />}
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

const More = ({ total, shown }: { total: number; shown: number }) => (total > shown ? <p class="todo">and {count(total - shown)} more: search to find them</p> : null)
