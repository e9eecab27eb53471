import { createReadStream } from 'node:fs'
import { PassThrough, Readable } from 'node:stream'

let yielded = 0
const ended = []

/** What has happened here. */
export const state = () => ({ yielded, ended })

export async function* count(to, name) {
  try {
    for (let i = 1; i <= to; i++) {
      yielded = i
      yield i
    }
  } finally {
    ended.push(name)
  }
}
/** Yields one item, and waits for ever. */
export async function* stall() {
  yield process.pid
  await new Promise(() => {})
}
export const node = (chunks, name) => {
  const stream = Readable.from(chunks.map((it) => Buffer.from(it)))
  return stream.on('close', () => ended.push(name))
}
/** Sends one chunk and then none. */
export const silent = (name) => {
  const stream = new Readable({ read() {} })
  stream.push('first')
  return stream.on('close', () => ended.push(name))
}
export const web = (items) =>
  new ReadableStream({
    pull(controller) {
      if (items.length === 0) controller.close()
      else controller.enqueue(items.shift())
    },
  })
export const endless = (name) =>
  new ReadableStream({ pull: (controller) => controller.enqueue('more'), cancel: () => ended.push(name) })
export const values = () => new Set(['a', { b: new Date(0) }])
export async function* broken() {
  yield 1
  throw new RangeError('no more')
}
export async function* blocks() {
  yield 1
  for (;;);
}
export const refused = () => count(3, 'refused')

export const sum = async (items) => {
  let sum = 0
  for await (const item of items) sum += item
  return sum
}
export const first = async (items) => {
  for await (const item of items) return item
}
export async function* upper(lines) {
  for await (const line of lines) yield line.toUpperCase()
}
export const zip = async (a, b) => {
  const pairs = []
  const other = b[Symbol.asyncIterator]()
  for await (const item of a) pairs.push([item, (await other.next()).value])
  return pairs
}
/** Reads one item, and waits until nobody wants its result any more. */
export const abandoned = async (items) => {
  try {
    for await (const _ of items) await new Promise((resolve) => setTimeout(resolve, 1))
  } finally {
    ended.push('abandoned')
  }
}
export async function* failsAfter(items) {
  yield* items
  throw new RangeError('no more')
}
let open
/** Returns its stream only after `proceed` is called. */
export async function late(name) {
  await new Promise((resolve) => (open = resolve))
  return silent(name)
}
export const proceed = () => open()
export const missingFile = () => createReadStream('missing').on('close', () => ended.push('missing'))
export function piped(rows) {
  Readable.from(rows).pipe(new PassThrough()).resume()
  return silent('piped')
}
