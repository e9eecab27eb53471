// Size limits for requests, and the rules for batching them into messages.
import { TsunagiError } from '../../base/errors.ts'
import type { BulkEntry, FlowEntry } from './queues/adding.ts'
import type { OperationName } from './queues/operations.ts'

const MiB = 1024 * 1024

/** The maximum length of a request, which also limits the size of a job. */
const MAX_REQUEST_CHARACTERS = 16 * MiB
/** A flow is atomic, so it must fit into one write to the store (64 MiB), together with other pending changes. */
const MAX_FLOW_BYTES = 32 * MiB

/** The limits of a message, unless it has only one request. */
const MAX_MESSAGE_REQUESTS = 1_000
const MAX_MESSAGE_CHARACTERS = 4 * MiB
/** Each `getJobData` reply can be as large as a job, and all replies to a message are sent together. */
const MAX_MESSAGE_JOB_READS = 64

/** The maximum number of jobs per `addBulk` batch, which bounds how long the server's event loop is blocked. */
const MAX_PART_JOBS = 500
/** Room for the fields of a request other than its jobs. */
const ENVELOPE_CHARACTERS = 4_096

export interface SizedRequest {
  readonly name: OperationName
  /** The JSON-encoded request. */
  readonly request: string
}

function tooLarge(what: string, size: string, limit: number): TsunagiError {
  const advice = 'keep large data elsewhere, and add a reference'
  return new TsunagiError('ERR_LIMIT', `${what} has ${size}, more than ${limit}: ${advice}`)
}

/** @throws TsunagiError `ERR_LIMIT` */
export function checkRequestSize(name: OperationName, request: string): void {
  if (request.length <= MAX_REQUEST_CHARACTERS) return
  if (name !== 'addFlow') throw tooLarge(name, `${request.length} characters`, MAX_REQUEST_CHARACTERS)

  const bytes = Buffer.byteLength(request)
  if (bytes > MAX_FLOW_BYTES) throw tooLarge('the flow', `${bytes} bytes`, MAX_FLOW_BYTES)
}

/** Returns how many of the first requests fit into one message. */
export function countFitting(requests: readonly SizedRequest[]): number {
  let characters = 0
  let jobReads = 0
  const end = requests.findIndex(({ name, request }, i) => {
    characters += request.length
    if (name === 'getJobData') jobReads++
    return (
      i > 0 && (i >= MAX_MESSAGE_REQUESTS || characters > MAX_MESSAGE_CHARACTERS || jobReads > MAX_MESSAGE_JOB_READS)
    )
  })
  return end < 0 ? requests.length : end
}

/** Returns the size of one job of a bulk or flow, in characters. @throws TsunagiError `ERR_LIMIT` */
export function checkJobSize(entry: BulkEntry | FlowEntry, index: number): number {
  const { length } = JSON.stringify(entry)
  const limit = MAX_REQUEST_CHARACTERS - ENVELOPE_CHARACTERS
  if (length > limit) throw tooLarge(`the job at index ${index}`, `${length} characters`, limit)
  return length
}

/** Splits the jobs of `addBulk` into requests. @throws TsunagiError `ERR_LIMIT` if any job is too large */
export function splitBulk(entries: readonly BulkEntry[]): BulkEntry[][] {
  const parts: BulkEntry[][] = []
  let characters = 0
  for (const [i, entry] of entries.entries()) {
    const length = checkJobSize(entry, i)
    const part = parts.at(-1)
    if (part !== undefined && part.length < MAX_PART_JOBS && characters + length <= MAX_MESSAGE_CHARACTERS) {
      part.push(entry)
      characters += length
    } else {
      parts.push([entry])
      characters = length
    }
  }
  return parts
}
