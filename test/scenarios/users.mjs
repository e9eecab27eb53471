// Simulated users of the shop, which record every failure that they observe.
import { setTimeout as sleep } from 'node:timers/promises'
import { io } from 'socket.io-client'
import { now, until } from './clock.mjs'

const MAX_LATENCY_MS = 7000
/** A lock moves 9 s after its holder is cut off, or up to 14 s if the holder was the loader. */
const MAX_LOCK_FAILOVER_MS = { follower: 12_000, loader: 15_000 }

class User {
  /** The process that the load balancer currently routes this user to. `homes` lists all such processes so far. */
  server = undefined
  homes = []
  socket = undefined
  /** The periods in which this user's socket was connected: `{ server, from, to }`. */
  connections = []
  heard = new Set()
  cookie = ''
  visits = 0
  /** The number of rounds that this user has completed. */
  rounds = 0

  constructor(number) {
    this.number = number
  }
}

export class Users {
  #shop
  #users = Array.from({ length: 6 }, (_, number) => new User(number))
  #isOver = false
  #loops
  #messages = []
  #orders = new Set()

  constructor(shop) {
    this.#shop = shop
    this.#loops = this.#users.map((user) => this.#runUser(user))
  }

  async #runUser(user) {
    for (; !this.#isOver; user.rounds++) {
      await this.#route(user)
      let isBusy = true
      const action = this.#runAction(user).finally(() => {
        isBusy = false
      })
      do {
        if (user.server !== undefined) await this.#visit(user)
        await sleep(200)
      } while (isBusy)
      await action
    }
  }

  /** In addition to visiting pages, a user sends a message and performs one other action in each round. */
  async #runAction(user) {
    if (user.server === undefined) return
    await this.#say(user)
    const actions = [this.#order, this.#charge, this.#rates, this.#tills]
    await actions[(user.rounds + user.number) % actions.length].call(this, user)
  }

  /** Waits until every user has performed every action. */
  async shop() {
    const before = this.#users.map(({ rounds }) => rounds)
    await until(() => this.#users.every(({ rounds }, i) => rounds > before[i] + 4))
  }

  /** Sticky sessions: routes a user to the earliest of its previous processes that is still up. */
  async #route(user) {
    const { up } = this.#shop
    const server = user.homes.find(({ isUp }) => isUp) ?? up.sort((a, b) => a.users.size - b.users.size)[0]
    if (server === user.server) return
    user.server?.users.delete(user)
    user.socket?.close()
    user.server = server
    if (server === undefined) return
    server.users.add(user)
    user.homes.push(server)
    user.socket = io(server.url, { transports: ['websocket'], forceNew: true })
    let connection
    user.socket.on('connect', () => {
      connection = { server, from: now(), to: Infinity }
      user.connections.push(connection)
    })
    user.socket.on('disconnect', (reason) => {
      connection.to = now()
      if (reason !== 'io client disconnect') this.#notice('WebSocket dropped', user, reason)
    })
    user.socket.on('said', (text) => user.heard.add(text))
    if (!(await until(() => user.socket.connected, MAX_LATENCY_MS)))
      this.#notice('request failed', user, 'no WebSocket')
  }

  #notice(what, user, why, more) {
    this.#shop.notice(what, `user ${user.number} at ${user.server?.child.pid}: ${why}`, more)
  }

  async #request(user, path) {
    const startedAt = now()
    const { server } = user
    const request = () => `/${path}, ${Math.round(now() - startedAt)} ms`
    const lackedQuorum = () => this.#shop.lackedQuorum(server, startedAt, now())
    try {
      const headers = { cookie: user.cookie, connection: 'close' }
      const response = await fetch(`${server.url}/${path}`, { headers, signal: AbortSignal.timeout(30_000) })
      const text = await response.text()
      if (!response.ok) throw new Error(`${response.status} ${text}`)
      const mayAwaitFailover = path === 'charge' && this.#shop.wasApart(startedAt, now())
      const limitMs = mayAwaitFailover ? MAX_LOCK_FAILOVER_MS[this.#shop.isolatedRole] : MAX_LATENCY_MS
      if (now() - startedAt > limitMs && !lackedQuorum()) this.#notice('request was slow', user, request())
      const cookie = response.headers.get('set-cookie')?.split(';')[0]
      return { answer: JSON.parse(text), cookie, lackedQuorum: lackedQuorum() }
    } catch (error) {
      const why = `${request()}: ${error.cause?.code ?? error.message}`
      if (!lackedQuorum()) this.#notice('request failed', user, why)
      return {}
    }
  }

  async #visit(user) {
    const { answer, cookie, lackedQuorum } = await this.#request(user, 'visit')
    // express-session sends its response even if it could not save the session.
    if (answer === undefined || lackedQuorum) return
    const undone = user.visits + 1 - answer
    const why = `visit ${answer} after ${user.visits}`
    if (cookie !== undefined && user.visits > 0) this.#notice('session lost', user, why)
    else if (undone > 0) this.#notice('visit undone', user, why, { times: undone, by: user })
    user.visits = answer
    if (cookie !== undefined) user.cookie = cookie
  }

  async #say(user) {
    const message = { text: `${user.number}.${this.#messages.length}`, at: now(), server: user.server }
    try {
      await user.socket.timeout(MAX_LATENCY_MS).emitWithAck('say', message.text)
      this.#messages.push(message)
    } catch {
      this.#notice('request failed', user, 'a message was not accepted')
    }
  }

  /** Expects a message sent by an outside script to reach all connected users. */
  expect(text) {
    this.#messages.push({ text, at: now() })
  }

  async #order(user) {
    const { answer } = await this.#request(user, 'order')
    if (answer === undefined) return
    if (this.#orders.has(answer)) this.#notice('order had a duplicate number', user, answer)
    this.#orders.add(answer)
  }

  async #charge(user) {
    await this.#request(user, 'charge')
  }

  async #rates(user) {
    await this.#request(user, 'rates')
  }

  /** Checks that all running processes can call each other. */
  async #tills(user) {
    const startedAt = now()
    const { up } = this.#shop
    const { answer } = await this.#request(user, 'tills')
    if (answer === undefined || this.#shop.wasApart(startedAt, now())) return
    for (const { child, isUp } of up) {
      if (isUp && !answer.includes(child.pid)) this.#notice('call without a reply', user, child.pid)
    }
  }

  #missed() {
    return this.#messages.flatMap((message) => {
      const { at, server, text } = message
      // A message sent just before a disconnect may not have arrived in time.
      const end = at + 2000
      if (server?.hadTrouble(at, end)) return []
      return this.#users.flatMap((user) => {
        const connection = user.connections.find(({ from, to }) => from < at && to > end)
        if (user.heard.has(text) || connection === undefined || connection.server.hadTrouble(at, end)) return []
        if (this.#shop.wasApart(at, end) && server.host !== connection.server.host) return []
        return [{ ...message, user }]
      })
    })
  }

  /** Stops the users, waits for in-flight messages, and closes the sockets. */
  async leave() {
    this.#isOver = true
    await Promise.all(this.#loops)
    await until(() => this.#missed().length === 0, 10_000)
    const missed = this.#missed()
    for (const { text, user } of missed) this.#notice('broadcast missed', user, text)
    for (const { socket } of this.#users) socket?.close()
  }
}
