import { ClusterModel, OddPairDetector } from '../../src/observe/model/cluster-model.ts'
import { VerdictWriter } from '../../src/observe/problems/verdict.ts'
import { reportShape } from '../../src/observe/schema/report.ts'
import { type LinkOverrides, makeReport } from './fake-report.ts'

/** A fake cluster built from node reports, which list each node's connected peers and the states of its other peers. */
export class FakeCluster {
  now = 1_000_000
  readonly model: ClusterModel
  readonly pairs = new OddPairDetector()
  readonly verdicts = new VerdictWriter()

  constructor(observer = 'a@h') {
    this.model = new ClusterModel(observer, this.now)
  }

  report(name: string, links: readonly (string | LinkOverrides)[], more: Parameters<typeof makeReport>[2] = {}): void {
    const all = links.map((link) => (typeof link === 'string' ? { to: link } : link))
    const known = this.model.find(name)
    const report = makeReport(name, all, { at: this.now, ...more })
    const ahead = known === undefined || known.isSelf ? 0 : known.compareClocks(report, this.now)
    known?.applyReport(ahead === 0 ? report : reportShape(report, '', ahead), this.now)
    this.model.update(this.now)
  }

  /** All nodes are connected to each other. */
  full(...names: string[]): void {
    for (const name of names)
      this.report(
        name,
        names.filter((other) => other !== name),
      )
  }

  /** Repeats the same reports for six seconds. */
  lasting(report: () => void) {
    for (let i = 0; i < 6; i++) {
      this.now += 1000
      report()
      this.verdict()
    }
    return this.verdict()
  }

  verdict() {
    this.model.update(this.now)
    this.pairs.update(this.model, this.now)
    return this.verdicts.write(this.model, this.pairs.pairs, this.now)
  }
}
