/** @module-tag slow */
import { execFileSync } from 'node:child_process'
import { fileURLToPath } from 'node:url'
import { expect, it } from 'vitest'
import { describeTools } from '../support/tools.ts'

const at = (path: string): string => fileURLToPath(new URL(path, import.meta.url))
const rules = at('../../docs/grafana/alerts.yml')

describeTools('the alert rules', ['promtool'], () => {
  it('fire when an operator must act, but not during a deploy', () => {
    const run = (...args: readonly string[]) => execFileSync('promtool', args, { encoding: 'utf8', stdio: 'pipe' })
    expect(run('check', 'rules', rules)).toContain('SUCCESS')
    expect(run('test', 'rules', at('alerts.test.yml'))).toContain('SUCCESS')
  })
})
