// Node.js has this symbol, which compiled `await using` needs, only from 20.4 on.
(Symbol as { asyncDispose?: symbol }).asyncDispose ??= Symbol.for('nodejs.asyncDispose');
