import { LogThrottle } from '../../../base/log-throttle.ts'
import type { Logger } from '../../../base/logger.ts'
import { atomName, quoteAtom } from '../../term/atom.ts'
import type { Term } from '../../term/index.ts'

/** Maximum number of modules to warn about. Peers choose the names, so the set must be bounded. */
const MAX_REPORTED_MODULES = 100

/** Tsunagi nodes and LiveDashboard call `code` to find out what a node can do, and expect that it may fail. */
const PROBED_MODULE = 'code'

/**
 * Warns once for each module that peers call but this node does not expose. Some libraries, such as Cachex, send work
 * to every connected node and ignore the resulting `undef`, so this node is the only place where the loss is visible.
 */
export class UnexposedModules {
  readonly #logger: Logger
  readonly #logThrottle = new LogThrottle(MAX_REPORTED_MODULES)

  constructor(logger: Logger) {
    this.#logger = logger
  }

  report(caller: string, moduleAtom: Term, nameAtom: Term, arity: number): void {
    const [module, name] = [atomName(moduleAtom), atomName(nameAtom)]
    if (module === undefined || name === undefined || module === PROBED_MODULE) return
    if (!this.#logThrottle.once(module)) return

    this.#logger.warn(
      { node: caller, module },
      `${caller} called ${quoteAtom(module)}:${quoteAtom(name)}/${arity}, but that module is not exposed. Expose it, ` +
        'or, if a library such as Cachex treats every connected node as a peer, exclude this node in its configuration',
    )
  }
}
