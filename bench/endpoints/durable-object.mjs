// Runs in workerd. A request increments the counter that its path names.
// @ts-nocheck: workerd's types are not installed.
import { DurableObject } from 'cloudflare:workers'

export class Counter extends DurableObject {
  #count = this.ctx.storage.kv.get('count') ?? 0

  /** The output gate holds the reply until the write is committed. */
  increment() {
    this.ctx.storage.kv.put('count', ++this.#count)
    return this.#count
  }
}

// biome-ignore lint/style/noDefaultExport: workerd looks for the handler here.
export default {
  async fetch({ url }, { counters }) {
    return new Response(`${await counters.getByName(url).increment()}`)
  },
}
