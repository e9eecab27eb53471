import { type Diagnosis, diagnose } from '../cluster/diagnose.ts'
import { type CliNodeOptions, startCliNode } from './cli-node.ts'
import { columns, paintFor, report } from './output.ts'

interface DoctorOptions extends CliNodeOptions {
  readonly as?: string
}

/** Implements `tsunagi doctor`. */
export async function doctor(target: string, options: DoctorOptions): Promise<void> {
  const cliNode = await startCliNode(target, options, { name: options.as })
  try {
    const diagnosis = await diagnose(cliNode, target, { timeout: options.timeout })
    report(options, diagnosis, describe(diagnosis))
    if (!diagnosis.healthy) process.exitCode = 1
  } finally {
    await cliNode.close()
  }
}

const MARKS = { ok: 'ok', warning: 'warning', failed: 'FAILED', skipped: '-' } as const

function describe({ node, healthy, checks }: Diagnosis): string {
  const paint = paintFor(process.stdout)
  const rows = columns(checks.map(({ step, status, message }) => [MARKS[status], step, message]))
  const advice = checks.flatMap((check) => (check.advice === undefined ? [] : [`${check.step}: ${check.advice}`]))
  const verdict = healthy ? `${node} can be reached.` : `${node} cannot be reached.`
  return [rows, '', paint.bold(verdict), ...advice].join('\n')
}
