// The HTTP client of the scenarios.
import { get } from 'node:http'
import { text } from 'node:stream/consumers'

const REQUEST_TIMEOUT_MS = 120_000

/** Sends a GET request on a new connection, so that a load balancer can pick another process each time. */
export function request(url, timeoutMs = REQUEST_TIMEOUT_MS) {
  return new Promise((resolve, reject) => {
    get(url, { agent: false, signal: AbortSignal.timeout(timeoutMs) }, (response) => {
      text(response).then((body) => resolve({ status: response.statusCode, body }), reject)
    }).on('error', reject)
  })
}

/** Runs one of the operations in workload.mjs. */
export async function call(url, operation, parameters = {}) {
  const { status, body } = await request(`${url}/workload/${operation}?${new URLSearchParams(parameters)}`)
  if (status !== 200) throw new Error(`${operation} failed with ${body}`)
  return JSON.parse(body)
}
