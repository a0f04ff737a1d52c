// The location after `#`: a path that names the screen, and parameters for its filters and selection.
import { queryString, type Params } from '../lib/query';

function decode(segment: string): string {
  try {
    return decodeURIComponent(segment);
  } catch {
    return segment;
  }
}

function parse() {
  const [path = '', ...query] = location.hash.replace(/^#\/?/, '').split('?');
  const params: Record<string, string | undefined> = Object.fromEntries(new URLSearchParams(query.join('?')));
  return { path, segments: path.split('/').map(decode), params };
}

let current = $state.raw(parse());
addEventListener('hashchange', () => (current = parse()));

export const route = {
  get segments() {
    return current.segments;
  },
  get params() {
    return current.params;
  },
  get namespace() {
    return current.params.namespace || 'default';
  },
  get partition() {
    return current.params.partition ? Number(current.params.partition) : undefined;
  },
};

/** A link to another screen in the same namespace. */
export const link = (path: string, params: Params = {}) =>
  `#/${path}${queryString({ namespace: current.params.namespace, ...params })}`;

/** A link to this screen with some parameters changed. */
export const linkHere = (changes: Params) => link(current.path, { ...current.params, ...changes });

export function go(href: string) {
  location.hash = href;
  current = parse();
}

/** Changes parameters without a new history entry, as typing in a filter should. */
export function setParams(changes: Params) {
  history.replaceState(null, '', linkHere(changes));
  current = parse();
}
