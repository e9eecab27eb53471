import type { ResponseView } from './calls-view.ts'

/** The highest values across all Tsunagi nodes, at most five per category. */
export interface Busiest {
  readonly mailboxes: readonly { readonly node: string; readonly process: string; readonly messages: number }[]
  /** Bytes queued for sending. */
  readonly queues: readonly { readonly from: string; readonly to: string; readonly bytes: number }[]
  /** The targets with the longest response times, by 99th percentile and then by mean. */
  readonly calls: readonly ResponseView[]
  /** The 99th percentile run time of a server's or function's last 200 sampled calls, in milliseconds. */
  readonly servers: readonly {
    readonly node: string
    readonly server: string
    readonly p99: number
    /** Its name in the `calls` section, such as `pricing.quote`, if it is known to be there. */
    readonly method?: string
    /** Set if its callers measure its response time, which the dashboard shows instead. */
    readonly hasResponseTime?: true
  }[]
  /** Broadcasts per second. */
  readonly topics: readonly {
    readonly node: string
    readonly pubsub: string
    readonly topic: string
    readonly rate: number
  }[]
}
