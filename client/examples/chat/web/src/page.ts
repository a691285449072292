// The page. Whatever users write reaches it as text nodes, and never as markup.
import { Room, type Settings, type View } from "./room"

// maxLines bounds the memory of a page that stays open.
const maxLines = 1000

function find<T extends HTMLElement>(id: string, type: new () => T): T {
  const found = document.getElementById(id)
  if (!(found instanceof type)) throw new Error(`the page has no ${type.name} #${id}`)
  return found
}

const field = (id: string) => find(id, HTMLInputElement)
const part = (id: string) => find(id, HTMLElement)

function element(tag: string, className: string, ...children: (Node | string)[]): HTMLElement {
  const made = document.createElement(tag)
  made.className = className
  made.append(...children)
  return made
}

// person shows a name in a colour of its own. The element bdi keeps right-to-left text from reordering its neighbours.
function person(name: string): HTMLElement {
  const made = element("bdi", "person", name)
  made.style.setProperty("--hue", String([...name].reduce((hue, c) => (hue * 31 + c.charCodeAt(0) * 47) % 360, 0)))
  return made
}

function addLine(line: HTMLElement): void {
  const log = part("log")
  const following = log.scrollHeight - log.scrollTop - log.clientHeight < 40
  log.append(line)
  if (log.childElementCount > maxLines) log.firstElementChild?.remove()
  if (following) log.scrollTop = log.scrollHeight
}

function view(self: string): View {
  return {
    message(author, text) {
      const time = element("time", "", new Date().toLocaleTimeString([], { timeStyle: "short" }))
      addLine(element("div", author === self ? "message own" : "message", person(author), time, element("p", "", text)))
    },
    users: (names) => part("users").replaceChildren(...names.map((name) => element("li", "", person(name)))),
    connection(broker) {
      part("status").textContent = broker ? `Connected to ${new URL(broker).host}` : "Connecting…"
      part("status").classList.toggle("connected", broker !== null)
    },
    notice: (text) => addLine(element("p", "notice", text)),
    refused(why) {
      part("trouble").textContent = why
      part("chat").hidden = true
      part("join").hidden = false
    },
  }
}

function join(settings: Settings): void {
  const shown = view(settings.name)
  const room = new Room(settings, shown)
  shown.connection(null)
  part("title").textContent = document.title = `# ${settings.room}`
  part("join").hidden = true
  part("chat").hidden = false
  field("text").focus()

  let unconfirmed = 0
  const count = (change: number) => {
    unconfirmed += change
    part("sending").textContent = unconfirmed ? `Sending ${unconfirmed}…` : ""
  }
  part("compose").onsubmit = async (event) => {
    event.preventDefault()
    const text = field("text").value
    field("text").value = ""
    count(1)
    await room.say(text).catch((error: Error) => shown.notice(`“${text}” was not sent: ${error.message}`))
    count(-1)
  }
  part("leave").onclick = () => room.leave().finally(() => location.reload())
}

// A link may fill in the form. The user still sees the brokers before a token goes to them.
const query = new URLSearchParams(location.search)
for (const id of ["name", "room", "brokers"]) field(id).value = query.get(id) ?? field(id).value

part("join").onsubmit = (event) => {
  event.preventDefault()
  const [first = "", ...others] = field("brokers").value.split(",").map((url) => url.trim())
  if ([first, ...others].every((url) => /^wss?:\/\//.test(url) && URL.canParse(url))) {
    join({ brokers: [first, ...others], room: field("room").value, name: field("name").value, token: field("token").value })
  } else {
    part("trouble").textContent = "The brokers are ws:// or wss:// URLs, separated by commas."
  }
}
