/**
 * Keeps processes from blocking the event loop. Promises settle before Node.js reads any socket again, so two processes
 * that only exchange messages would stop the node's links, timers and ticks. OTP's scheduler preempts a process after a
 * number of reductions. Here, a mailbox calls {@link takeTurn} before it delivers a message. After `turnTime`
 * milliseconds of deliveries, the rest waits until the event loop has run once.
 *
 * The event loop belongs to the thread, so this state is global too and uses the real time instead of an injected
 * clock.
 *
 * When the time is used up, links stop reading until the next turn, too. Otherwise, they would only move messages from
 * the kernel, which can slow down the sender, to mailboxes, which can't.
 */

import { callSafely } from './events.ts'
import { monotonicNow, setImmediate } from './timers.ts'

const turnTime = 20
/**
 * Maximum number of messages between two looks at the clock. Starts at 1 and doubles while messages are handled fast.
 */
const messagesPerLook = 256
const fast = 1

let left = 0
let perLook = 1
let running = false
/** The time for this turn is used up. */
let over = false
let looked = 0
/** 0 until the first look in this turn. */
let deadline = 0
let waiting: (() => void)[] = []

/** Whether another message may be delivered in this turn. If not, wait for {@link nextTurn}. */
export function takeTurn(): boolean {
  if (left > 0) {
    left--
    return true
  }
  const now = monotonicNow()
  if (!running) start()
  if (deadline === 0) {
    deadline = now + turnTime
  } else if (now - looked > fast) {
    perLook = 1
  } else if (perLook < messagesPerLook) {
    perLook *= 2
  }
  looked = now
  over = now >= deadline
  if (over) return false
  left = perLook - 1
  return true
}

/** Whether processes wait for the next turn to get their messages. */
export function isTurnOver(): boolean {
  return over
}

/**
 * Calls `callback` at the end of this turn of the event loop, together with all others of the turn. What it throws is
 * an uncaught exception, and the others are called even so.
 */
export function nextTurn(callback: () => void): void {
  waiting.push(callback)
  if (!running) start()
}

const settled = Promise.resolve()

/**
 * Calls `callback` after the current code has finished, in the same turn. Cheaper than `queueMicrotask`, which also
 * stores an async context for each callback. It must not throw.
 */
export function soon(callback: () => void): void {
  void settled.then(callback)
}

function start(): void {
  running = true
  deadline = 0
  perLook = 1
  setImmediate(end)
}

function end(): void {
  running = false
  over = false
  left = 0
  const callbacks = waiting
  waiting = []
  for (const callback of callbacks) callSafely(callback)
}
