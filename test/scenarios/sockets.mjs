// The WebSocket clients of the scenarios with actors: one per actor, each of which reconnects as a browser would.
import { setTimeout as sleep } from 'node:timers/promises'
import { WebSocket } from 'ws'
import { now, until } from './clock.mjs'

const CONCURRENT_CONNECTS = 50
const RECONNECT_DELAY_MS = 100
const REPLY_TIMEOUT_MS = 60_000
const TIMEOUT_MS = 120_000
const SERVICE_RESTART = 1012

export class Sockets {
  /** Anything but a close by a process that is shutting down, as steps. */
  failures = []
  /** The notes that got neither a reply nor an `onReattach` on an open socket, as steps. */
  unanswered = []
  /** By actor: the last state that its client has received. */
  states = []
  /** By actor: the process that its client uses. */
  urls = []
  #sockets = []
  #confirmed = new Set()
  #reattachedAt = []
  #disconnected = []
  #connecting = 0
  #targets

  /** @param targets returns the URLs of the processes that currently receive traffic */
  constructor(count, targets) {
    this.#targets = targets
    this.#disconnected = Array.from({ length: count }, (_, id) => id)
    this.#connectNext()
  }

  async connected() {
    const isDone = () => this.#disconnected.length === 0 && this.#connecting === 0
    if (await until(isDone, TIMEOUT_MS)) return
    const progress = `${this.#connecting} are waiting for a greeting, and ${this.#disconnected.length} are queued`
    throw new Error(`sockets could not connect: ${progress}. Last failure: ${this.failures.at(-1)?.id ?? 'none'}`)
  }

  /**
   * Resolves when the actor has confirmed the note, or the confirmation may have been lost. The result tells whether the actor owes
   * the note: it does if it has confirmed it, or as long as the socket stays open.
   */
  async sendNote(id, note) {
    const socket = this.#sockets[id]
    const isOpen = () => socket?.readyState === WebSocket.OPEN
    if (!isOpen()) return () => false

    const sentAt = now()
    socket.send(note)
    const isSettled = () => this.#confirmed.has(note) || !isOpen() || this.#reattachedAt[id] > sentAt
    if (!(await until(isSettled, REPLY_TIMEOUT_MS))) this.unanswered.push({ id: note })
    return () => this.#confirmed.has(note) || isOpen()
  }

  #connectNext() {
    while (this.#connecting < CONCURRENT_CONNECTS && this.#disconnected.length > 0) {
      this.#connecting++
      void this.#connect(this.#disconnected.pop()).finally(() => {
        this.#connecting--
        this.#connectNext()
      })
    }
  }

  /** Resolves when the actor has greeted the client, or the socket has closed. */
  async #connect(id) {
    while (this.#targets().length === 0) await sleep(RECONNECT_DELAY_MS)
    const urls = this.#targets()
    const url = urls[id % urls.length]
    const socket = new WebSocket(`${url}/${id}`)
    this.#sockets[id] = socket
    this.urls[id] = url

    socket.on('error', () => {})
    socket.on('message', (data) => {
      const message = JSON.parse(data)
      if ('count' in message) this.states[id] = message
      else if (message.isReattached) this.#reattachedAt[id] = now()
      else this.#confirmed.add(message.note)
    })
    socket.once('open', () => {
      socket.on('close', (code) => {
        if (code !== SERVICE_RESTART)
          this.failures.push({ id: `${id} closed with ${code}`, url, from: now(), to: now() })
      })
    })
    return new Promise((resolve) => {
      socket.once('message', resolve)
      socket.once('close', () => {
        this.#disconnected.push(id)
        resolve()
        this.#connectNext()
      })
    })
  }
}
