/**
 * Keeps processes from blocking the event loop. Microtasks run before Node.js polls sockets again, so two processes
 * that only exchange messages would starve the node's connections, timers and ticks. OTP's scheduler preempts a process
 * after a number of reductions. Here, a mailbox calls {@link takeTurn} before it delivers a message. After
 * `TURN_BUDGET_MS` of deliveries, the remaining messages wait until the event loop has run once.
 *
 * There is one event loop per thread, so this state is global and uses real time instead of an injected clock.
 *
 * When the budget is spent, connections also stop reading until the next turn. Otherwise, they would only move messages
 * from kernel buffers, which apply backpressure to the sender, into mailboxes, which don't.
 */

import { callSafely } from './events.ts'
import { monotonicNow, setImmediate } from './timers.ts'

const TURN_BUDGET_MS = 20
/**
 * The maximum number of messages between two clock reads. The interval starts at 1 and doubles as long as messages are
 * handled quickly.
 */
const MAX_MESSAGES_PER_CHECK = 256
const FAST_BATCH_MS = 1

let messagesUntilCheck = 0
let messagesPerCheck = 1
let running = false
/** Whether this turn's time budget is spent. */
let isBudgetSpent = false
let lastCheckAt = 0
/** 0 until the first clock read in this turn. */
let deadline = 0
let waiting: (() => void)[] = []

/** Whether another message may be delivered in this turn. If not, wait for {@link nextTurn}. */
export function takeTurn(): boolean {
  if (messagesUntilCheck > 0) {
    messagesUntilCheck--
    return true
  }

  const now = monotonicNow()
  if (!running) startTurn()
  if (deadline === 0) {
    deadline = now + TURN_BUDGET_MS
  } else if (now - lastCheckAt > FAST_BATCH_MS) {
    messagesPerCheck = 1
  } else if (messagesPerCheck < MAX_MESSAGES_PER_CHECK) {
    messagesPerCheck *= 2
  }

  lastCheckAt = now
  isBudgetSpent = now >= deadline
  if (isBudgetSpent) return false
  messagesUntilCheck = messagesPerCheck - 1
  return true
}

/** Whether this turn's time budget is spent, so that message delivery is waiting for the next turn. */
export function isTurnOver(): boolean {
  return isBudgetSpent
}

/**
 * Calls `callback` at the end of this event loop turn, in one batch with the other queued callbacks. If it throws, the
 * error becomes an uncaught exception and the remaining callbacks still run.
 */
export function nextTurn(callback: () => void): void {
  waiting.push(callback)
  if (!running) startTurn()
}

const settled = Promise.resolve()

/**
 * Calls `callback` after the current code has finished, in the same turn. Cheaper than `queueMicrotask`, which also
 * stores an async context for each callback. It must not throw.
 */
export function soon(callback: () => void): void {
  void settled.then(callback)
}

function startTurn(): void {
  running = true
  deadline = 0
  messagesPerCheck = 1
  setImmediate(endTurn)
}

function endTurn(): void {
  running = false
  isBudgetSpent = false
  messagesUntilCheck = 0
  const callbacks = waiting
  waiting = []
  for (const callback of callbacks) callSafely(callback)
}
