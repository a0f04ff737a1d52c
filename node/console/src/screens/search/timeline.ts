import type { Order } from '../../api/order';
import type { Content, Matches, Progress, Source, Status } from '../../api/types';
import type { Wait } from '../../lib/waits';
import { hasWord, isPartOf } from '../../lib/words';

/** One message in one subscription. */
export interface Step {
  source: Source;
  position: number;
  published_at: string;
  progress: Progress & Partial<Status>;
  /** Absent if only its status is known. */
  content?: Content;
  id?: string | null;
  /** Set if its id is an event's. */
  wait?: Wait;
  /** The text, or one of the order's events, is its id. */
  hasStatus: boolean;
  /** The text is its id, key or a header's value, not only a part of its body. */
  isExact: boolean;
  /** It is exact, or its body has the text as a whole word: `o-1`, but not `o-13`. */
  isWhole: boolean;
}

export const idOf = ({ source, position }: Step): string => JSON.stringify([source, position]);

/** The steps that a search for one text found. */
function stepsOf(text: string, found: Matches[]): Step[] {
  return found.flatMap(({ queue, subscription: sub, partition, status, messages }) => {
    const step = (progress: Progress & Pick<Status, 'position' | 'published_at'>, content?: Content): Step => {
      const names = content ? [content.id, content.key, ...Object.values(content.headers).flat()] : [text];
      const { position, published_at } = progress;
      const [hasStatus, isExact] = [progress === status, names.includes(text)];
      const isWhole = isExact || hasWord(content?.body ?? '', text);
      const source = { queue, sub, partition };
      const id = content ? content.id : text;
      return { source, position, published_at, progress, content, id, hasStatus, isExact, isWhole };
    };
    const others = messages.filter((it) => it.position !== status?.position).map((it) => step(it, it));
    return status
      ? [
          ...others,
          step(
            status,
            messages.find((it) => it.position === status.position),
          ),
        ]
      : others;
  });
}

/** Everything that a search found, with its waits: whole matches first, in the order of publication. */
export function timeline(text: string, found: Matches[], waits: Order['waits'] = []): Step[] {
  const steps = new Map(stepsOf(text, found).map((it) => [idOf(it), it]));
  for (const { id, found } of waits) {
    for (const step of stepsOf(id, found.subscriptions).filter((it) => it.id === id)) {
      const known = steps.get(idOf(step));
      // An event that is named after the order is the order's own, whatever its message holds.
      const fit = known && !isPartOf(id, text) ? known : step;
      steps.set(idOf(step), { ...step, isExact: fit.isExact, isWhole: fit.isWhole });
    }
  }
  return [...steps.values()].sort(
    (a, b) => +b.isWhole - +a.isWhole || a.published_at.localeCompare(b.published_at) || a.position - b.position,
  );
}

const URGENCY = ['parked', 'retrying', 'with_key', 'leased', 'ready', 'delayed', 'done'];

/** Each subscription's most urgent unfinished step, and the status of the id. What is stuck comes first. */
export function highlights(steps: Step[]): Step[] {
  const urgency = ({ progress }: Step) => URGENCY.indexOf(progress.with_key ? 'with_key' : progress.state);
  const isDone = (it: Step) => it.progress.state === 'done';
  // Another order must not lead, with its buttons, because its name merely contains the text.
  const sorted = (steps.some((it) => it.isWhole) ? steps.filter((it) => it.isWhole) : steps)
    .filter((it) => !isDone(it) || (it.hasStatus && it.wait?.phase !== 'replaced'))
    .sort((a, b) => +isDone(a) - +isDone(b) || +b.isExact - +a.isExact || urgency(a) - urgency(b));
  const place = ({ source }: Step) => JSON.stringify(source);
  const firsts = new Map(sorted.toReversed().map((it) => [place(it), it]));
  return sorted.filter((it) => firsts.get(place(it)) === it || it.hasStatus);
}

export const placeOf = ({ queue, sub, partition }: Source): string =>
  (sub === 'default' ? queue : `${queue} / ${sub}`) + (typeof partition === 'number' ? `@${partition}` : '');
