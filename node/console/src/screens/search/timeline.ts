import type { Content, Matches, Progress, Source, Status } from '../../api/types';

/** One message in one subscription. */
export interface Step {
  source: Source;
  position: number;
  published_at: string;
  progress: Progress & Partial<Status>;
  /** Absent if only its status is known. */
  content?: Content;
  /** The text is its id. */
  hasStatus: boolean;
  /** The text is its id, key or a header's value, not only a part of its body. */
  isExact: boolean;
}

export const idOf = ({ source, position }: Step): string => JSON.stringify([source, position]);

/** Everything that a search found, in the order of publication. */
export function timeline(text: string, found: Matches[]): Step[] {
  const steps = found.flatMap(({ queue, subscription: sub, partition, status, messages }) => {
    const step = (progress: Progress & Pick<Status, 'position' | 'published_at'>, content?: Content): Step => {
      const names = content ? [content.id, content.key, ...Object.values(content.headers).flat()] : [text];
      const { position, published_at } = progress;
      const [hasStatus, isExact] = [progress === status, names.includes(text)];
      return { source: { queue, sub, partition }, position, published_at, progress, content, hasStatus, isExact };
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
  return steps.sort((a, b) => a.published_at.localeCompare(b.published_at) || a.position - b.position);
}

const URGENCY = ['parked', 'retrying', 'with_key', 'leased', 'ready', 'delayed', 'done'];

/** Each subscription's most urgent unfinished step, and the status of the id. What is stuck comes first. */
export function highlights(steps: Step[]): Step[] {
  const urgency = ({ progress }: Step) => URGENCY.indexOf(progress.with_key ? 'with_key' : progress.state);
  const isDone = (it: Step) => it.progress.state === 'done';
  const sorted = steps
    .filter((it) => !isDone(it) || it.hasStatus)
    .sort((a, b) => +isDone(a) - +isDone(b) || +b.isExact - +a.isExact || urgency(a) - urgency(b));
  const place = ({ source }: Step) => JSON.stringify(source);
  const firsts = new Map(sorted.toReversed().map((it) => [place(it), it]));
  return sorted.filter((it) => firsts.get(place(it)) === it || it.hasStatus);
}

export const placeOf = ({ queue, sub, partition }: Source): string =>
  (sub === 'default' ? queue : `${queue} / ${sub}`) + (typeof partition === 'number' ? `@${partition}` : '');
