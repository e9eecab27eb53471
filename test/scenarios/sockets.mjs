// The WebSocket clients of the scenarios with actors: one per actor, each of which reconnects as a browser would.
import { once } from 'node:events'
import { WebSocket } from 'ws'
import { until } from './clock.mjs'

const CONCURRENT_CONNECTS = 50
const TIMEOUT_MS = 120_000
const SERVICE_RESTART = 1012

export class Sockets {
  /** Anything but a close by a process that is shutting down. */
  failures = []
  /** By actor: the last state that its client has received. */
  states = []
  #sockets = []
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
    throw new Error(`sockets could not connect: ${progress}. Last failure: ${this.failures.at(-1) ?? 'none'}`)
  }

  /** Resolves with whether the actor has confirmed the note. It may not have if the socket closed first. */
  async sendNote(id, note) {
    const socket = this.#sockets[id]
    if (socket?.readyState !== WebSocket.OPEN) return false

    let isConfirmed = false
    socket.on('message', (data) => (isConfirmed ||= JSON.parse(data).note === note))
    socket.send(note)
    const isSettled = await until(() => isConfirmed || socket.readyState === WebSocket.CLOSED, TIMEOUT_MS)
    if (!isSettled) throw new Error(`${note} got no reply on an open socket`)
    return isConfirmed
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
  #connect(id) {
    const urls = this.#targets()
    const socket = new WebSocket(`${urls[id % urls.length]}/${id}`)
    this.#sockets[id] = socket

    socket.on('error', () => {})
    socket.on('message', (data) => {
      const message = JSON.parse(data)
      if ('count' in message) this.states[id] = message
    })
    once(socket, 'open').then(
      () => socket.on('close', (code) => code === SERVICE_RESTART || this.failures.push(`${id} closed with ${code}`)),
      () => {},
    )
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
