// Internal subcommands, which `tsunagi` invokes itself and omits from its help.

/** Prints completions: `tsunagi __complete WORD…`. The shell scripts in `completion.ts` run it. */
export const COMPLETE = '__complete'

/** Runs a node of the demo; see `demo/member.ts`. */
export const MEMBER = '__member'
