// Two features hand out consecutive numbers: a service for invoices, and a lock with fenced writes for charges.
import { until } from '../clock.mjs'
import { call } from '../requests.mjs'

/** Checks that each acknowledged step still has its number, and that no step has two. */
function auditNumbers(what, steps, ids, findings) {
  const lost = steps.filter(({ id, number }) => ids[number - 1] !== id)
  const repeated = ids.filter((id, index) => ids.indexOf(id) !== index).map((id) => ({ id }))
  findings.add(`${what} lost`, lost)
  findings.add(`${what} applied twice`, repeated)
}

export class ServiceRecords {
  operations = { invoice: this.#addInvoice }
  #invoices = []

  async #addInvoice(step) {
    step.number = await call(step.url, 'add-invoice', { id: step.id })
    this.#invoices.push(step)
  }

  async audit([url], findings) {
    auditNumbers('service calls', this.#invoices, await call(url, 'list-invoices'), findings)
  }
}

export class LockRecords {
  operations = { charge: this.#charge }
  #charges = []

  async #charge(step) {
    const { number, fence, heldFrom, heldTo } = await call(step.url, 'charge', { id: step.id })
    this.#charges.push(Object.assign(step, { number, fence: BigInt(fence), heldFrom, heldTo }))
  }

  async audit(urls, findings) {
    auditNumbers('fenced writes', this.#charges, await call(urls[0], 'list-charges'), findings)

    // A holder reports only the time before its fenced write, so even a paused one must not overlap its successor.
    const holders = this.#charges.toSorted((a, b) => a.heldFrom - b.heldFrom)
    for (const [index, next] of holders.slice(1).entries()) {
      const previous = holders[index]
      if (previous.heldTo <= next.heldFrom && previous.fence < next.fence) continue

      const what = 'lock holders that overlapped or reused a token'
      findings.add(what, [findings.unexcused(what, [previous]).length === 0 ? previous : next])
    }

    const countSingletons = async () =>
      (await Promise.all(urls.map((url) => call(url, 'runs-singleton')))).filter(Boolean)
    if (!(await until(async () => (await countSingletons()).length === 1))) {
      findings.add('singletons without exactly one instance', [{ id: 'reminders' }])
    }
  }
}
