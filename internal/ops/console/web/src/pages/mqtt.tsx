import { useState } from "preact/hooks"
import { ask, query, type MQTTSession, type MQTTSessionDetails, type MQTTSessions } from "../api"
import { count, moment, span } from "../format"
import { seldom, useLive, useWho } from "../live"
import { go, Link, useAddress } from "../router"
import { Badge, Dialog, Section, Table, Trouble } from "../ui"
import { usePrefixList } from "./keys"

export function MQTTPage() {
  const id = useAddress().searchParams.get("id")
  return id ? <SessionPage key={id} id={id} /> : <SessionList />
}

const State = ({ of }: { of: MQTTSession }) => (of.connected ? <Badge tone="good">connected</Badge> : <Badge tone="quiet">offline</Badge>)

const owner = (s: MQTTSession) => s.owner || <span class="todo">none</span>

function expiry(s: MQTTSession) {
  if (!s.connected) return `in ${span(Math.max(0, s.expiry_ms - s.age_ms))}`
  return s.expiry_ms ? `${span(s.expiry_ms)} after disconnection` : "at disconnection"
}

const states = { "": "All", connected: "Connected", offline: "Offline" }

function SessionList() {
  const [state, setState] = useState("")
  const { data, problem, search, pager } = usePrefixList<MQTTSessions>("mqtt/sessions", "Client ID prefix", { state })
  const missing = data?.unavailable ?? []
  const filter = (
    <div class="tabs" role="group" aria-label="State">
      {Object.entries(states).map(([value, name]) => <button key={value} class="small" aria-pressed={state === value} onClick={() => setState(value)}>{name}</button>)}
    </div>
  )
  return (
    <>
      <h1>MQTT sessions</h1>
      <Trouble problem={problem} />
      {missing.length > 0 && (
        <p class="notice">The list may be incomplete: no coordinator responded for {missing.length === 1 ? "partition" : "partitions"} {missing.join(", ")} of __mqtt_sessions.</p>
      )}
      <Section title="Sessions" aside={<>{filter}{search}</>}>
        <Table label="Sessions" rows={data?.sessions} id={(s) => s.id} empty={data?.next ? "None on this page. The list continues on the next." : "No sessions found."} columns={[
          { name: "Client ID", of: (s) => <strong><Link to={`/mqtt${query({ id: s.id })}`}><bdi>{s.id}</bdi></Link></strong> },
          { name: "Owner", of: owner },
          { name: "State", of: (s) => <State of={s} /> },
          { name: "For", number: true, of: (s) => span(s.age_ms) },
          { name: "Broker", number: true, of: (s) => s.broker || "–" },
          { name: "Expires", wide: true, of: expiry },
        ]} />
        {pager}
      </Section>
    </>
  )
}

function SessionPage({ id }: { id: string }) {
  const who = useWho()
  const { data, problem } = useLive<MQTTSessionDetails>(`mqtt/session${query({ id })}`, seldom)
  const [deleting, setDeleting] = useState(false)
  return (
    <>
      <h1><bdi>{id}</bdi></h1>
      <Trouble problem={problem} />
      {data?.connected && !data.live && <p class="notice">The client's broker did not respond, so this is what it last saved.</p>}
      {data && (
        <>
          <Section title="Session" aside={who.administers && <button onClick={() => setDeleting(true)}>Delete</button>}><Facts of={data} /></Section>
          <Section title="Subscriptions">
            <Table label="Subscriptions" rows={data.subscriptions} id={(s) => s.filter} empty="No subscriptions." columns={[
              { name: "Filter", wide: true, of: (s) => <bdi>{s.filter}</bdi> },
              { name: "QoS", number: true, of: (s) => s.qos },
            ]} />
          </Section>
          {data.topics.length > 0 && (
            <Section title="Backlog">
              <Table label="Backlog" rows={data.topics} id={(l) => l.topic} empty="" columns={[
                { name: "Topic", of: (l) => l.topic },
                { name: "Behind", hint: "all records that the session has not reached, whether or not they match its filters", number: true, of: (l) => (l.measured ? count(l.behind) : "?") },
                { name: "Removed", hint: "records that retention removed before the session reached them", number: true, of: (l) => (l.measured ? count(l.removed) : "?") },
              ]} />
            </Section>
          )}
        </>
      )}
      {deleting && <DeleteSession id={id} hasWill={!!data?.will} close={() => setDeleting(false)} />}
    </>
  )
}

function Facts({ of }: { of: MQTTSessionDetails }) {
  const { will } = of
  const time = (text: string) => moment(text).slice(0, 19)
  return (
    <dl class="headers facts">
      <div><dt>State</dt><dd><State of={of} /> {of.connected && `to broker ${of.broker} `}since {time(of.since)}</dd></div>
      <div><dt>Owner</dt><dd>{owner(of)}</dd></div>
      <div><dt>Expires</dt><dd>{expiry(of)}</dd></div>
      <div><dt>Unacknowledged</dt><dd>{count(of.unacknowledged)}</dd></div>
      <div>
        <dt>Will</dt>
        <dd>{will ? <>key <code><bdi>{will.key}</bdi></code> of topic {will.topic}{will.due ? `, due at ${time(will.due)}` : will.delay_ms > 0 && `, with a delay of ${span(will.delay_ms)}`}</> : "none"}</dd>
      </div>
    </dl>
  )
}

function DeleteSession({ id, hasWill, close }: { id: string; hasWill: boolean; close: () => void }) {
  const [publish, setPublish] = useState(true)
  return (
    <Dialog title={`Delete ${id}?`} action="Delete" danger close={close} run={async () => {
      await ask("POST", "mqtt/session/delete", { id, discard_will: !publish })
      go("/mqtt")
    }}>
      <p>The client is disconnected, and loses its subscriptions and the messages that it has not acknowledged. It may connect again and start a new session.</p>
      {hasWill && <label class="check"><input type="checkbox" checked={publish} onChange={(e) => setPublish(e.currentTarget.checked)} /> Publish its will</label>}
    </Dialog>
  )
}
