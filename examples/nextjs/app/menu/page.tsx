import { cacheTag } from 'next/cache'

export default async function Menu() {
  'use cache'
  cacheTag('menu')
  return <p>{`Menu of ${new Date().toISOString()}`}</p>
}
