/** @module-tag long */
import { expect, it } from 'vitest'
import { missingForNetworks, Networks } from '../support/network-namespaces.ts'
import { describeNeeding } from '../support/tools.ts'
import { ask, OTHER_RUNTIMES, Project } from './runtimes.ts'

const WAIT = { timeout: 30_000 }

describeNeeding('gossip', missingForNetworks(), () => {
  it.each(OTHER_RUNTIMES)('on %s finds a peer without a warning, and forgets it after it leaves', async (runtime) => {
    using networks = Networks.open(1)
    networks.ip('left', 'route', 'add', 'default', 'dev', 'cable')
    await using project = await Project.open()
    const within = networks.inside('left')

    const stays = project.run(runtime, ['gossip.mjs', 'stays'], { within })
    await stays.waitForOutput(/^ready$/)
    const goes = project.run('Node.js', ['gossip.mjs', 'goes'], { within })
    await expect.poll(() => ask(stays, 'connected'), WAIT).toEqual(['goes@127.0.0.1'])

    await ask(goes, 'leave')
    await expect.poll(() => ask(stays, 'known'), WAIT).toEqual([])
    expect(stays.output.filter((line) => line.includes('gossip'))).toEqual([])
  })
})
