import type { Clock } from '../base/clock.ts'
import { type Logger, silentLogger } from '../base/logger.ts'
import { checkNodeName } from '../base/node-name.ts'
import { rejectUnknownOptions } from '../base/options.ts'
import type { StrategyContext } from '../cluster/strategy.ts'
import { epmdDirectory } from '../erlang/peers/epmd-directory.ts'
import { FakeClock } from './fake-clock.ts'

/** Options for {@link strategyContext}. */
export interface StrategyContextOptions {
  /** The node's name. Default `self@127.0.0.1`. */
  readonly self?: string | undefined
  /** Default `a secret`. */
  readonly cookie?: string | undefined
  /** Default `test`. */
  readonly topology?: string | undefined
  /** The node's own EPMD. Default: none. */
  readonly epmd?: { readonly host?: string | undefined; readonly port: number } | undefined
  /** Default: a signal that never aborts. */
  readonly signal?: AbortSignal | undefined
  /** Default: a {@link FakeClock}. */
  readonly clock?: Clock | undefined
  /** Default: a silent logger. */
  readonly logger?: Logger | undefined
}

/** Creates the context that a topology passes to its strategy, without starting a node. @throws OptionError */
export function strategyContext(options: StrategyContextOptions = {}): StrategyContext {
  rejectUnknownOptions(options, ['self', 'cookie', 'topology', 'epmd', 'signal', 'clock', 'logger'])
  const { signal = new AbortController().signal, clock = new FakeClock(), logger = silentLogger } = options
  const { self = 'self@127.0.0.1', cookie = 'a secret', topology = 'test', epmd } = options
  const own = epmd === undefined ? undefined : { host: epmd.host ?? '127.0.0.1', port: epmd.port }
  return {
    signal,
    topology,
    self: checkNodeName(self, 'self'),
    cookie,
    clock,
    logger,
    epmd: own === undefined ? undefined : epmdDirectory(own, clock, signal),
  }
}
