import { useState } from "preact/hooks"
import { ask, type Alarm, type AlarmEvent } from "../api"
import { moment, plural, span } from "../format"
import { useLive, useWho, type Live } from "../live"
import { Badge, Dialog, Field, Prose, Section, Table, Trouble } from "../ui"
import { Consequences, severityTones, Subject } from "./health"

// open are the alarms that are to bother somebody.
export const open = (all: Alarm[]) => all.filter((a) => !a.shelved)

const age = (since: string) => span(Math.max(0, Date.now() - Date.parse(since)))
const when = (time: string) => moment(time).slice(0, 19)
const hour = 3600_000

type Action = "acknowledge" | "shelve"

export function AlarmsPage({ live, watched }: { live: Live<{ alarms: Alarm[] }>; watched: boolean }) {
  const history = useLive<{ events: AlarmEvent[] }>(live.data && "alarms/history?limit=100")
  const [doing, setDoing] = useState<{ alarm: Alarm; action: Action }>()
  const { data, problem, again } = live
  const both = () => { again(); history.again() }
  const shelved = data?.alarms.filter((a) => a.shelved) ?? []
  const list = (alarms: Alarm[]) => (
    <ul class="findings alarms">
      {alarms.map((a) => <Row key={a.id} alarm={a} choose={(action) => setDoing({ alarm: a, action })} done={both} />)}
    </ul>
  )
  return (
    <>
      <h1>Alarms</h1>
      {problem?.status === 404 ? <p class="notice"><Prose text={problem.message} /></p> : <Trouble problem={problem} />}
      {!watched && <p class="notice" role="alert">Alarms are not being updated because the cluster metadata has no leader. The overview shows current problems.</p>}
      {data && (
        <Section title={plural(open(data.alarms).length, "alarm")}>
          {open(data.alarms).length === 0 && <p class="calm">No alarms need attention.</p>}
          {list(open(data.alarms))}
        </Section>
      )}
      {shelved.length > 0 && <Section title="Shelved">{list(shelved)}</Section>}
      {history.data && (
        <Section title="History">
          <Table label="History" rows={history.data.events} id={(e) => e.time + e.event + e.alarm.id} empty="No alarm events yet." columns={[
            { name: "Time", of: (e) => <time dateTime={e.time}>{when(e.time)}</time> },
            { name: "Event", of: (e) => e.event },
            { name: "Severity", minor: true, of: (e) => <Badge tone={severityTones[e.alarm.severity]}>{e.alarm.severity}</Badge> },
            { name: "Alarm", wide: true, of: (e) => <span title={e.alarm.text}>{e.alarm.id}</span> },
            { name: "By", minor: true, of: (e) => (e.by ? `${e.by}${e.comment ? `: ${e.comment}` : ""}` : "") },
          ]} />
        </Section>
      )}
      {doing && <Act {...doing} close={() => setDoing(undefined)} done={both} />}
    </>
  )
}

function Row({ alarm: a, choose, done }: { alarm: Alarm; choose: (action: Action) => void; done: () => void }) {
  const [problem, setProblem] = useState<Error>()
  const who = useWho()
  const unshelve = () => ask("POST", "alarms", { alarm: a.id, action: "unshelve" }).then(done, setProblem)
  return (
    <li class={severityTones[a.severity]} data-alarm={a.id}>
      <Badge tone={severityTones[a.severity]}>{a.severity}</Badge>
      <div>
        <p><Prose text={a.text} /> <Subject of={a} /></p>
        {a.to_do && <p class="todo"><Prose text={a.to_do} /></p>}
        <Consequences of={a} />
        <p class="todo">
          <span title={when(a.raised)}>Active for {age(a.raised)}</span>
          {a.returns ? `, raised again ${plural(a.returns, "time")}` : ""}
          {a.acknowledged && `. Acknowledged by ${a.acknowledged.by}${a.acknowledged.comment ? `: ${a.acknowledged.comment}` : ""}`}
          {a.shelved && `. Shelved until ${when(a.shelved.until)} by ${a.shelved.by}${a.shelved.comment ? `: ${a.shelved.comment}` : ""}`}
        </p>
        {problem && <p class="trouble" role="alert">{problem.message}</p>}
      </div>
      {who.handles_alarms && <span class="actions">
        {!a.acknowledged && <button class="small" aria-label={`Acknowledge ${a.id}`} onClick={() => choose("acknowledge")}>Acknowledge</button>}
        {a.shelved
          ? <button class="small" aria-label={`Unshelve ${a.id}`} onClick={() => void unshelve()}>Unshelve</button>
          : <button class="small" aria-label={`Shelve ${a.id}`} onClick={() => choose("shelve")}>Shelve</button>}
      </span>}
    </li>
  )
}

function Act({ alarm, action, close, done }: { alarm: Alarm; action: Action; close: () => void; done: () => void }) {
  const [comment, setComment] = useState("")
  const [hours, setHours] = useState("8")
  const shelve = action === "shelve"
  return (
    <Dialog title={`${shelve ? "Shelve" : "Acknowledge"} ${alarm.id}?`} action={shelve ? "Shelve" : "Acknowledge"} close={close} run={async () => {
      await ask("POST", "alarms", { alarm: alarm.id, action, comment, for_ms: shelve ? Math.round(Number(hours) * hour) : 0 })
      done()
    }}>
      <p class="todo">{shelve ? "The alarm is silenced for this period, even if it clears and is raised again." : "Others will see that you are handling this alarm."}</p>
      {shelve && <Field label="Duration (hours)" type="number" min={0.1} step="any" value={hours} required onInput={(e) => setHours(e.currentTarget.value)} />}
      <Field label="Comment" value={comment} maxLength={300} onInput={(e) => setComment(e.currentTarget.value)} />
    </Dialog>
  )
}
