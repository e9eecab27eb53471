import { getOrAdd } from '../../base/maps.ts'
import { exact } from '../../erlang/term/exact.ts'
import { FRAME, type GatewayId, type Output, STOPPED } from '../protocol/connection-wire.ts'
import type { CommitWaiter } from '../records/record.ts'
import type { GatewayLinks } from '../runtime/environment.ts'

/** How long a gateway can be disconnected before its sockets count as closed. */
const GATEWAY_GRACE_MS = 5000

/** The instance that an {@link Outlet} belongs to. */
export interface FrameSource {
  readonly links: GatewayLinks
  readonly address: string
  readonly fence: number
  /** Shared by all outlets, so that a number is not reused when a channel's outlet is replaced. */
  lastFrame: number
}

/** An actor's end of a channel. */
export class Outlet {
  readonly channel: string
  readonly gateway: GatewayId
  /** The number of connections. */
  size = 0
  readonly #source: FrameSource
  #lastFrame = 0
  #isLastFrameLost = false
  #disconnectedAt: number | undefined

  constructor(source: FrameSource, channel: string, gateway: GatewayId) {
    this.#source = source
    this.channel = channel
    this.gateway = gateway
  }

  /** Whether the gateway is disconnected, or has yet to learn that it has missed a frame. */
  get isInDoubt(): boolean {
    return this.#isLastFrameLost || this.#disconnectedAt !== undefined
  }

  send(outputs: readonly Output[]): void {
    const { address, fence, links } = this.#source
    const number = ++this.#source.lastFrame
    const frame = [FRAME, this.channel, address, fence, this.#lastFrame, number, exact(outputs)]
    this.#lastFrame = number
    this.#isLastFrameLost = !links.send(this.gateway, frame)
  }

  /** Called periodically. Returns false once the gateway has been disconnected for too long. */
  check(now: number): boolean {
    if (this.#isLastFrameLost) this.send([])
    this.#disconnectedAt = this.#source.links.isConnected(this.gateway) ? undefined : (this.#disconnectedAt ?? now)
    return now - (this.#disconnectedAt ?? now) < GATEWAY_GRACE_MS
  }

  stopped(isIdle: boolean): void {
    const { address, fence, links } = this.#source
    links.send(this.gateway, [STOPPED, this.channel, address, fence, isIdle && !this.#isLastFrameLost])
  }
}

/** Output that waits for a commit. It becomes one frame per channel. */
export class PendingFrames implements CommitWaiter {
  readonly #frames = new Map<Outlet, Output[]>()

  /** Returns the outputs of the frame for an outlet, which is sent even if it stays empty. */
  frame(outlet: Outlet): Output[] {
    return getOrAdd(this.#frames, outlet, () => [])
  }

  add(outlet: Outlet, socket: number, action: Output[0]): void {
    const outputs = this.frame(outlet)
    const last = outputs.at(-1)
    if (last?.[0] === action) last[1].push(socket)
    else outputs.push([action, [socket]])
  }

  committed(): void {
    for (const [outlet, outputs] of this.#frames) outlet.send(outputs)
  }

  abandoned(): void {}
}
