import { accessSync, constants, existsSync, mkdirSync, readdirSync, statSync } from 'node:fs'
import { dirname, isAbsolute, join } from 'node:path'
import { errorMessage } from '../base/errors.ts'
import { homeFile } from '../base/home-file.ts'
import { storeFolderName } from './engine/folder-name.ts'
import { StoreError } from './engine/store-error.ts'

/** Whose stores a {@link StateDirectory} holds. */
export interface StateOwner {
  /** The cluster's name, or else the node's name up to the `@`. */
  readonly name: string
  readonly isCluster: boolean
  /** Undefined for the default port. Nodes with different EPMDs never meet, so they must not share data. */
  readonly epmdPort: number | undefined
}

/**
 * The default directory of a node's stores: `$XDG_STATE_HOME/tsunagi/OWNER/STORE`, or the same in `~/.local/state`. The
 * environment is read for each store. The working directory is never used, because deploys replace it and images clone it.
 */
export class StateDirectory {
  readonly #owner: StateOwner
  /** No folder name contains an `@`, so the suffix cannot be part of another owner's name. */
  readonly #suffix: string
  readonly #folder: string

  constructor(owner: StateOwner) {
    this.#owner = owner
    this.#suffix = owner.epmdPort === undefined ? '' : `@${owner.epmdPort}`
    this.#folder = storeFolderName(owner.name) + this.#suffix
  }

  /** A store's directory, which may not exist. Undefined if the user has no home. */
  path(store: string): string | undefined {
    const home = homeDirectory()
    const state = xdgStateHome() ?? (home && join(home, '.local', 'state'))
    return state && join(state, 'tsunagi', this.#folder, storeFolderName(store))
  }

  /** Creates a store's directory for this user alone, and returns its path. @throws StoreError `ERR_STORE_DISK` */
  create(store: string): string {
    const path = this.path(store)
    try {
      if (path === undefined) throw new Error('this user has no home directory')
      // A home that does not exist is a placeholder, such as /nonexistent, and must not be created.
      if (xdgStateHome() === undefined) statSync(homeDirectory() as string)
      mkdirSync(path, { recursive: true, mode: 0o700 })
      accessSync(path, constants.W_OK)
      return path
    } catch (cause) {
      const problem = `the store ${store} cannot use its default directory${path ? ` ${path}` : ''}: ${errorMessage(cause)}`
      const advice =
        'Set XDG_STATE_HOME to a writable directory, or set TSUNAGI_STORE to a file: URL, a database URL or memory:'
      throw new StoreError('ERR_STORE_DISK', `${problem}. ${advice}`, { cause })
    }
  }

  /**
   * The directories of the same store under other node names, given its own. They may belong to unrelated programs.
   *
   * @throws a file system error
   */
  siblings(store: string, own: string): string[] {
    if (this.#owner.isCluster) return []
    const root = dirname(dirname(own))
    return readdirSync(root)
      .filter((folder) => folder !== this.#folder && folder.replace(/^[^@]*/, '') === this.#suffix)
      .map((folder) => join(root, folder, storeFolderName(store)))
      .filter((path) => existsSync(path))
  }
}

/** The XDG specification says to ignore a relative path. */
function xdgStateHome(): string | undefined {
  return absolute(process.env.XDG_STATE_HOME)
}

function homeDirectory(): string | undefined {
  return absolute(homeFile())
}

function absolute(path: string | undefined): string | undefined {
  return path !== undefined && isAbsolute(path) ? path : undefined
}
