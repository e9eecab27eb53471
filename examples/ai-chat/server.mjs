// An AI chat that survives deploys and crashes. Run it on several ports: node examples/ai-chat/server.mjs 3000
import { readFile } from 'node:fs/promises'
import { createServer } from 'node:http'
import { ConnectedActor, defineTask, startNode } from 'tsunagi'
import { WebSocketServer } from 'ws'
import { complete } from './model.mjs'

class Chat extends ConnectedActor {
  state = { messages: [] }
  #remind = defineTask(this, 'remind', (text, { key }) => this.#post({ id: key, role: 'reminder', text }))
  #answer = defineTask(this, 'answer', (prompt, task) => this.#attempt(prompt, task), { background: true })

  onConnect(connection) {
    connection.send(JSON.stringify(this.state.messages))
  }
  onReattach(connection) {
    this.onConnect(connection)
  }
  onMessage(connection, message) {
    const { id, text } = JSON.parse(message)
    if (!/^[\w-]{1,40}$/.test(id) || typeof text !== 'string') return connection.close(4400, 'invalid message')
    if (this.#find(`${id}:user`)) return // The page sends a question again until it has seen it posted.
    this.#post({ id: `${id}:user`, role: 'user', text })
    this.#answer.schedule(text, { key: `${id}:assistant` })
  }

  // Throwing retries the task, which cannot help if the model has rejected the request.
  async #attempt(prompt, task) {
    try {
      await this.#generate(prompt, task)
    } catch (error) {
      const isPermanent = error.status >= 400 && error.status < 500 && ![408, 429].includes(error.status)
      if (task.signal.aborted || (!isPermanent && task.attempt < 5)) throw error
      console.error(`Giving up on an answer: ${error.message}`)
      await this.runExclusive(() => this.#post({ id: task.key, text: 'Sorry, I cannot answer that.', done: true }))
    }
  }

  // After a crash, this runs again with the same key. It overwrites its partial answer, and replaces its reminder.
  async #generate(prompt, { key, signal }) {
    if (this.#find(key)?.done) return
    const post = (fields) => this.runExclusive(() => this.#post({ id: key, ...fields }))
    const hosts = [...(this.#find(key)?.hosts ?? []), process.pid]
    await post({ role: 'assistant', text: '', hosts, done: false })

    const setReminder = ({ text, seconds }) =>
      this.runExclusive(() => this.#remind.schedule(text, { key: `${key}:reminder`, delay: seconds * 1000 }))
    let text = ''
    for await (const token of complete(prompt, { tools: { setReminder }, signal })) {
      text += token
      await post({ text })
    }
    await post({ done: true })
  }

  #find(id) {
    return this.state.messages.find((message) => message.id === id)
  }
  #post(fields) {
    if (!this.#find(fields.id)) this.state.messages = [...this.state.messages.slice(-99), fields]
    this.broadcast(JSON.stringify([Object.assign(this.#find(fields.id), fields)]))
  }
}

const node = await startNode({ cluster: 'ai-chat' })
await node.hostActors({ Chat }, { gracePeriod: 60_000 }) // A deploy waits for the answers in progress.

const page = await readFile(new URL('index.html', import.meta.url))
const library = await readFile(new URL(import.meta.resolve('partysocket/ws')))
const server = createServer(({ url }, response) => {
  if (url === '/partysocket.js') response.setHeader('Content-Type', 'text/javascript').end(library)
  else response.setHeader('Content-Type', 'text/html; charset=utf-8').end(page)
})
new WebSocketServer({ server, maxPayload: 4096 }).on('connection', (socket, { url }) => {
  node.connectActor('Chat', url, socket) // Anyone can join any chat. See docs/actors/websockets.md for authentication.
})
server.listen(process.argv[2] ?? 3000, '127.0.0.1', () => console.log(`http://127.0.0.1:${server.address().port}`))

const stop = () => node.leave({ servers: [server] }).then(() => process.exit())
process.once('SIGINT', stop).once('SIGTERM', stop)
