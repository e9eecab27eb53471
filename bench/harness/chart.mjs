/**
 * @typedef {object} Bar
 * @property {string} title
 * @property {number} value
 * @property {string} label the value as text
 * @property {boolean} isHighlighted
 *
 * @typedef {object} Panel
 * @property {string} title
 * @property {readonly Bar[]} bars
 */

const WIDTH = 720
const BARS_LEFT = 200
const MAX_BAR_WIDTH = 440
const ROW_HEIGHT = 26

// The chart has its own background, because an image cannot see the theme of the page that embeds it.
const STYLE = `
    text { font: 14px system-ui, sans-serif; fill: #1f2328 }
    .title, text.highlighted { font-weight: 600 }
    rect { fill: #8c959f }
    rect.highlighted { fill: #0969da }
    rect.background { fill: #fff }
    @media (prefers-color-scheme: dark) {
      text { fill: #e6edf3 }
      rect { fill: #6e7681 }
      rect.highlighted { fill: #4493f8 }
      rect.background { fill: #161b22 }
    }`

/**
 * Draws horizontal bar charts below each other, as SVG. Each panel has its own linear scale, which starts at zero.
 *
 * @param {readonly Panel[]} panels
 */
export function barChart(panels) {
  const shapes = []
  let y = 8
  for (const { title, bars } of panels) {
    y += ROW_HEIGHT
    shapes.push(`<text class="title" x="16" y="${y}">${escapeXml(title)}</text>`)
    y += 4

    const largest = Math.max(...bars.map(({ value }) => value))
    for (const bar of bars.toSorted((a, b) => a.value - b.value)) {
      y += ROW_HEIGHT
      const width = Math.max(1, Math.round((bar.value / largest) * MAX_BAR_WIDTH))
      const style = bar.isHighlighted ? ' class="highlighted"' : ''
      shapes.push(
        `<text${style} x="${BARS_LEFT - 10}" y="${y}" text-anchor="end">${escapeXml(bar.title)}</text>`,
        `<rect${style} x="${BARS_LEFT}" y="${y - 13}" width="${width}" height="16" rx="2"/>`,
        `<text${style} x="${BARS_LEFT + width + 8}" y="${y}">${escapeXml(bar.label)}</text>`,
      )
    }
    y += 18
  }

  return `<svg xmlns="http://www.w3.org/2000/svg" width="${WIDTH}" height="${y}" viewBox="0 0 ${WIDTH} ${y}" role="img">
  <title>${escapeXml(panels.map(({ title }) => title).join('; '))}</title>
  <style>${STYLE}
  </style>
  <rect class="background" width="${WIDTH}" height="${y}" rx="8"/>
  ${shapes.join('\n  ')}
</svg>
`
}

/** @param {string} text */
function escapeXml(text) {
  return text.replaceAll('&', '&amp;').replaceAll('<', '&lt;')
}
