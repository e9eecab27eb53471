import { fork } from 'node:child_process'
import { MEMBER } from '../hidden-commands.ts'
import { DemoProcess } from './demo-process.ts'
import type { MemberCommands, MemberInfo, MemberReply } from './member.ts'

type CommandName = keyof MemberCommands
type Result<Name extends CommandName> = Awaited<ReturnType<MemberCommands[Name]>>

export interface MemberOptions {
  readonly name: string
  readonly cookie: string
  readonly epmdPort: number
  /** Serve the dashboard on this port. */
  readonly dashboardPort?: number | undefined
  readonly signal: AbortSignal
}

/** A Tsunagi node of the demo, which runs `member.ts`. */
export class MemberProcess extends DemoProcess {
  readonly #replies = new Map<number, MemberReply>()
  #requests = 0

  constructor({ name, cookie, epmdPort, dashboardPort, signal }: MemberOptions) {
    const args = [MEMBER, name, String(epmdPort), ...(dashboardPort === undefined ? [] : [String(dashboardPort)])]
    const env = { ...process.env, TSUNAGI_COOKIE: cookie, ERL_EPMD_ADDRESS: '' }
    // The first argument is the `tsunagi` executable itself.
    const child = fork(process.argv[1] as string, args, { env, stdio: ['ignore', 'ignore', 'pipe', 'ipc'] })
    super(name, child, signal)
    child.on('message', (reply: MemberReply) => {
      this.#replies.set(reply.id, reply)
      this.changes.call()
    })
  }

  /** Waits for the node to start. */
  async started(): Promise<MemberInfo> {
    return (await this.#result(0, 'to start')) as MemberInfo
  }

  /** Runs a command on the node. */
  async ask<Name extends CommandName>(command: Name, ...args: Parameters<MemberCommands[Name]>): Promise<Result<Name>> {
    const id = ++this.#requests
    this.child.send({ id, command, args })
    return (await this.#result(id, `to answer ${command}`)) as Result<Name>
  }

  async #result(id: number, what: string): Promise<unknown> {
    const { error, result } = await this.wait(`${this.name} ${what}`, () => this.#replies.get(id))
    if (error !== undefined) throw new Error(`${this.name}: ${error}`)
    return result
  }
}
