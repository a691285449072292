import { useState } from "preact/hooks"
import { ask, query, type Transaction, type Transactions } from "../api"
import { count, label, plural, span } from "../format"
import { useLive, useWho } from "../live"
import { useListing } from "../router"
import { Badge, Dialog, Pager, Search, Section, Table, Trouble } from "../ui"

// named is how many partitions of a transaction are named.
const named = 5

function partitions(t: Transaction) {
  const names = t.partitions.slice(0, named).map((p) => `${p.topic || `#${p.topic_id}`}/${p.partition}`).join(", ")
  return t.total_partitions > named ? `${names} and ${count(t.total_partitions - named)} more` : names
}

export function TransactionsPage() {
  const who = useWho()
  const listing = useListing()
  const { data, problem, again } = useLive<Transactions>(`transactions${query({ search: listing.search, from: listing.from })}`)
  const [aborting, setAborting] = useState<Transaction>()
  const missing = data?.unavailable ?? []
  const empty = listing.search ? "No matches." : missing.length > 0 ? "No open transactions are known." : who.observes ? "No open transactions." : "You have no open transactions."
  const abort = (t: Transaction) => t.state === "ongoing" && (
    <span class="actions"><button class="small" aria-label={`Abort ${t.id}`} onClick={() => setAborting(t)}>Abort</button></span>
  )
  return (
    <>
      <h1>Transactions</h1>
      <Trouble problem={problem} />
      {missing.length > 0 && (
        <p class="notice">The list may be incomplete: no coordinator responded for {missing.length === 1 ? "partition" : "partitions"} {missing.join(", ")} of __transaction_state.</p>
      )}
      {data && data.omitted > 0 && <p class="notice">The list is too long, and omits {plural(data.omitted, "younger transaction")}.</p>}
      <Section title={data ? plural(data.total, "open transaction") : "Open transactions"} aside={<Search label="Find a transaction or topic" listing={listing} />}>
        <Table label="Transactions" rows={data?.transactions} id={(t) => t.id} empty={empty} columns={[
          { name: "Transaction", of: (t) => <><strong><bdi>{t.id}</bdi></strong> {t.protocol === "kafka" && <Badge tone="quiet">Kafka</Badge>}</> },
          { name: "State", hint: "committing and aborting last until all partitions have applied the outcome", of: (t) => t.state },
          { name: "Age", number: true, of: (t) => span(t.age_ms) },
          { name: "Timeout", number: true, of: (t) => span(t.timeout_ms) },
          { name: "Owner", of: (t) => t.owner || <span class="todo">none</span> },
          { name: "Client", of: (t) => t.client && <bdi>{label(t.client)}</bdi> },
          { name: "Partitions", wide: true, of: partitions },
          ...(who.administers ? [{ name: "", of: abort }] : []),
        ]} />
        {data && <Pager total={data.total} {...listing} />}
      </Section>
      {aborting && (
        <Dialog title={`Abort ${aborting.id}?`} action="Abort" danger close={() => setAborting(undefined)} run={async () => {
          await ask("POST", "transactions/abort", { id: aborting.id })
          again()
        }}>
          <p>This aborts the transaction that the ID has open now. Its records and acknowledgements are discarded, its client gets an error, and readers continue.</p>
        </Dialog>
      )}
    </>
  )
}
