import { DFLAG, ourFlags } from '../../src/erlang/link/flags.ts'
import { Decoder } from '../../src/erlang/term/decoder.ts'
import { encode, type Term, type Tuple } from '../../src/erlang/term/index.ts'
import { frame, type RawPeer } from './raw-peer.ts'

export const PASS_THROUGH = 112
const VERSION = 131

/** The flags of a peer whose frames contain only a control message and its payload. */
export const PLAIN: bigint = ourFlags({ without: DFLAG.DIST_HDR_ATOM_CACHE | DFLAG.FRAGMENTS })

/** A control message from a node, with its payload. */
export interface RawSignal {
  readonly control: Tuple
  readonly payload: Term
  /** The raw payload. */
  readonly bytes: Buffer
}

/** A frame with a control message from a peer with the flags {@link PLAIN}. */
export function plainMessage(control: Tuple, ...payload: readonly Term[]): Buffer {
  return frame(Uint8Array.of(PASS_THROUGH), encode(control), ...payload.map((term) => encode(term)))
}

export function sendPlain(peer: RawPeer, control: Tuple, ...payload: readonly Term[]): void {
  peer.write(plainMessage(control, ...payload))
}

/** Everything that a node has sent to a peer with the flags {@link PLAIN}. */
export function plainSignals(frames: readonly Buffer[]): RawSignal[] {
  return frames.map((bytes) => {
    const decoder = new Decoder()
    decoder.reset(bytes, 1, bytes.length)
    const term = (): Term => {
      if (decoder.position === decoder.end) return undefined
      if (decoder.u8() !== VERSION) throw new Error('a term has no version')
      return decoder.read()
    }
    const control = term() as Tuple
    return { control, bytes: bytes.subarray(decoder.position), payload: term() }
  })
}

/** The first signal of an operation that a peer gets, or the one at `index`. */
export async function nextSignal(peer: RawPeer, operation: number, index = 0): Promise<RawSignal> {
  return await peer.receive((frames) => plainSignals(frames).filter(({ control }) => control[0] === operation)[index])
}
