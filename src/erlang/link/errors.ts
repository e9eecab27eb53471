import { type ErrorCode, type ErrorInit, TsunagiError } from '../../base/errors.ts'

/** The codes of a {@link ConnectError}. */
export type ConnectErrorCode = Extract<ErrorCode, `ERR_CONNECT_${string}`>

/** Options of a {@link ConnectError}. */
export interface ConnectErrorInit extends ErrorInit {
  /** See {@link ConnectError.permanent}. Default false. */
  readonly permanent?: boolean
}

/**
 * A failed connection attempt, incoming or outgoing. `reason` gives the cause and the fix, and never contains a cookie.
 */
export class ConnectError extends TsunagiError {
  declare readonly code: ConnectErrorCode
  /** The full explanation; identical to `message`. */
  readonly reason: string
  /** The peer's name, if it is known. */
  readonly node: string | undefined
  /** True if another attempt is bound to fail until a setting changes: a cookie, a name or an allow list. */
  readonly permanent: boolean

  constructor(code: ConnectErrorCode, node: string | undefined, reason: string, init: ConnectErrorInit = {}) {
    super(code, reason, init)
    this.reason = reason
    this.node = node
    this.permanent = init.permanent ?? false
  }

  static {
    ConnectError.prototype.name = 'ConnectError'
  }
}

/**
 * A peer violated the protocol or exceeded a limit on an established link, so its link is closed. The code is
 * `ERR_PROTOCOL`.
 */
export class ProtocolError extends TsunagiError {
  constructor(message: string, cause?: unknown) {
    super('ERR_PROTOCOL', message, { cause })
  }

  static {
    ProtocolError.prototype.name = 'ProtocolError'
  }
}
