import type { Archive, Overview, Standby } from "../api"
import { bytes, moment, span } from "../format"
import { Badge, Section, Table } from "../ui"

const second = (time: string) => moment(time).slice(0, 19)
const lag = (ms: number) => (ms > 0 ? span(ms) : "none")

// patience is the lag at which the cluster's health has a finding.
const patience = 30_000

function state({ error, lag_ms }: Archive | Standby) {
  if (error) return <><Badge tone="bad">failing</Badge> <span class="why">{error}</span></>
  return lag_ms < patience ? <Badge tone="good">current</Badge> : <Badge tone="warn">behind</Badge>
}

// Backup shows the archive, the standbys that follow it, and the last recovery.
export function Backup({ archive, last_recovery: recovery }: Pick<Overview, "archive" | "last_recovery">) {
  return (
    <Section title="Backup and sites">
      {!archive && <p class="calm">This cluster has no continuous backup. Set <code>archive.url</code> to enable it.</p>}
      {archive && (
        <Table label="Archive" rows={[archive]} id={(a) => a.url} empty="" columns={[
          { name: "Archive", of: (a) => <strong>{a.url}</strong> },
          { name: "Active site", of: (a) => a.site },
          { name: "State", of: state },
          { name: "Latest cut", hint: "An idle cluster takes no cuts", of: (a) => (a.cut_time ? second(a.cut_time) : "none yet") },
          { name: "Lag", hint: "The age of the oldest change that cannot be restored", number: true, of: (a) => lag(a.lag_ms) },
          { name: "Buffered", hint: "Raft log that is kept only for the archive, on the broker that has most", number: true, minor: true, of: (a) => bytes(a.retained_bytes) },
        ]} />
      )}
      {archive?.standbys && (
        <Table label="Standbys" rows={archive.standbys} id={(s) => `${s.site}/${s.broker}`} empty="" columns={[
          { name: "Standby site", of: (s) => <strong>{s.site}</strong> },
          { name: "Broker", of: (s) => s.broker },
          { name: "State", of: (s) => (s.silent ? <Badge tone="bad">not reporting</Badge> : state(s)) },
          { name: "Lag", hint: "The age of the oldest cut that it has not replayed", number: true, of: (s) => (s.silent ? "–" : lag(s.lag_ms)) },
        ]} />
      )}
      {recovery && (
        <p class="todo">
          The cluster was last recovered at {second(recovery.time)}.{" "}
          {recovery.lost_since ? `Changes between ${second(recovery.lost_since)} and then may be lost.` : "Earlier changes may be lost."}
        </p>
      )}
    </Section>
  )
}
