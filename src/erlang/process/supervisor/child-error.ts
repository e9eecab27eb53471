import { TsunagiError } from '../../../base/errors.ts'
import type { Term } from '../../term/term.ts'

/** Why a supervisor rejected a request about a child. The names match OTP's. */
export type ChildErrorReason = 'already_present' | 'already_started' | 'not_found' | 'restarting' | 'running'

const MESSAGES: Readonly<Record<ChildErrorReason, string>> = {
  already_present: 'already exists, but is not running',
  already_started: 'already exists and is running',
  not_found: 'is not a child of this supervisor',
  restarting: 'is about to be restarted',
  running: 'is running',
}

/** A supervisor doesn't have a child, or the child's state doesn't allow the request. `code` is `ERR_CHILD`. */
export class ChildError extends TsunagiError {
  declare readonly code: 'ERR_CHILD'
  readonly reason: ChildErrorReason

  /** `child` is the child's id or pid. */
  constructor(reason: ChildErrorReason, child: Term) {
    super('ERR_CHILD', `${String(child)} ${MESSAGES[reason]}`)
    this.reason = reason
  }

  static {
    ChildError.prototype.name = 'ChildError'
  }
}
