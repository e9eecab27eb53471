// Allowed argument values, shared by the command definitions and their implementations.

/** Most verbose first. */
export const LOG_LEVELS = ['debug', 'info', 'warn', 'error', 'silent'] as const

/** The columns that `tsunagi top` can sort by. */
export const SORT_COLUMNS = ['node', 'state', 'rtt', 'in', 'out', 'queue', 'reconnects'] as const

export const DEMOS = ['cluster', 'store'] as const

export interface DashboardAddress {
  readonly host?: string
  readonly port: number
}
