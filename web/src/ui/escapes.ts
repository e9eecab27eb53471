import { type ComponentChildren, options, type VNode } from 'preact'

/**
 * Control characters, and characters that change the order in which text is shown: they could make a name look like
 * another.
 */
// biome-ignore lint/suspicious/noControlCharactersInRegex: matching them is the purpose
const UNSAFE_CHARS = /[\u0000-\u0008\u000b-\u001f\u007f-\u009f\u061c\u200b-\u200f\u2028-\u202e\u2060-\u2069\ufeff]/g

/** Shows these characters as escapes, such as `\\u202e`. */
function escapeText(text: string): string {
  return text.replace(UNSAFE_CHARS, (char) => `\\u${char.charCodeAt(0).toString(16).padStart(4, '0')}`)
}

function escapeChildren(children: ComponentChildren): ComponentChildren {
  if (typeof children === 'string') return escapeText(children)
  return Array.isArray(children) ? children.map(escapeChildren) : children
}

/** Escapes all text of the page, wherever it comes from, as well as tooltips. Call it before the first render. */
export function escapeAllText(): void {
  const before = options.vnode
  options.vnode = (vnode: VNode) => {
    const props = vnode.props as { children?: ComponentChildren; title?: unknown }
    if (props.children !== undefined) props.children = escapeChildren(props.children)
    if (typeof props.title === 'string') props.title = escapeText(props.title)
    before?.(vnode)
  }
}
