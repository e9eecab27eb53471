/** The server matches each commit against every prefix, so a node with more of them registers shorter ones instead. */
const MAX_PREFIXES = 64
const MAX_PREFIX_LENGTH = 256

/** A node's interest in the keys with a prefix. */
export interface ServerSubscription {
  readonly prefix: string
  /** The change log is complete for the prefix after this version. Undefined until the server has confirmed that. */
  since: number | undefined
}

/** The prefixes that a node follows, and their registration on the server. */
export class Subscriptions {
  /** The prefixes that the server has confirmed. The array is replaced whenever a subscription is confirmed. */
  registered: readonly string[] = []
  readonly #all = new Set<ServerSubscription>()
  readonly #pending = new Set<ServerSubscription>()
  /** The prefixes in the last heartbeat. */
  #sent: readonly string[] = []
  #isChanged = false
  #registeredAt = 0

  /** Whether a subscription is waiting for a heartbeat. */
  get isPending(): boolean {
    return this.#pending.size > 0
  }

  add(prefix: string): ServerSubscription {
    const covers = (prefixes: readonly string[]): boolean => prefixes.some((other) => prefix.startsWith(other))
    const isCovered = covers(this.registered) && covers(this.#sent) && !this.isPending
    const subscription = { prefix, since: isCovered ? this.#registeredAt : undefined }
    this.#all.add(subscription)
    if (!isCovered) this.#pending.add(subscription)
    this.#isChanged = true
    return subscription
  }

  delete(subscription: ServerSubscription): void {
    this.#all.delete(subscription)
    this.#pending.delete(subscription)
    this.#isChanged = true
  }

  /** Returns the prefixes for a heartbeat, and a function to call with the version at which the server stored them. */
  prepare(): { readonly prefixes: readonly string[]; confirm(version: number): void } {
    if (this.#isChanged) this.#sent = cover(Array.from(this.#all, ({ prefix }) => prefix))
    this.#isChanged = false
    const [prefixes, pending] = [this.#sent, [...this.#pending]]

    const confirm = (version: number): void => {
      this.registered = prefixes
      this.#registeredAt = version
      for (const subscription of pending) {
        subscription.since = version
        this.#pending.delete(subscription)
      }
    }
    return { prefixes, confirm }
  }
}

/** Returns at most {@link MAX_PREFIXES} sorted prefixes that together match everything that `prefixes` match. */
export function cover(prefixes: readonly string[]): string[] {
  let best = new Set<string>()
  // A binary search for the greatest length that leaves few enough. Length 0 always does.
  for (let [low, high] = [0, MAX_PREFIX_LENGTH + 1]; low < high; ) {
    const length = (low + high) >> 1
    const shortened = shorten(prefixes, length)
    if (shortened === undefined) high = length
    else [best, low] = [shortened, length + 1]
  }
  return [...best].sort()
}

/** Returns undefined as soon as too many distinct prefixes remain. */
function shorten(prefixes: readonly string[], length: number): Set<string> | undefined {
  const shortened = new Set<string>()
  for (const prefix of prefixes) {
    // Half of a surrogate pair has no UTF-8 form.
    if (shortened.add(prefix.slice(0, length).replace(/[\ud800-\udbff]$/, '')).size > MAX_PREFIXES) return undefined
  }
  return shortened
}
