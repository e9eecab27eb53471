import { Actor } from 'tsunagi'
import { Money, UnknownSku } from './types'

export const pricing = {
  quote(sku: string) {
    if (sku !== 'tea') throw new UnknownSku(`no price for ${sku}`)
    return new Money(450)
  },
}

export class Cart extends Actor {
  override state = { items: 0 }

  add(sku: string) {
    return { message: `Added ${sku}`, items: ++this.state.items }
  }
}
