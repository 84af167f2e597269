// imapflow in IDLE, as a mail program uses it, with its default timeouts: when a session ends, the next one begins, and goes on
// behind the last message that it has read. $WORK/successes gets the time of each message that is read, $WORK/seen its
// subject. Ends when $WORK/stop is there and nothing is new.
import { createRequire } from 'node:module';
import { appendFileSync, existsSync, readFileSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';

const require = createRequire(`${process.env.CLIENTS}/package.json`);
const { ImapFlow } = require('imapflow');
const env = process.env;
const isOver = () => existsSync(`${env.WORK}/stop`);
const over = (async () => {
    while (!isOver()) await sleep(200);
})();
let next = 1;

async function take(client) {
    for await (const message of client.fetch(`${next}:*`, { uid: true, envelope: true }, { uid: true })) {
        // `*` is the last message, also where `next` is above it.
        if (message.uid < next) continue;
        next = message.uid + 1;
        appendFileSync(`${env.WORK}/seen`, `${message.envelope.subject}\n`);
        appendFileSync(`${env.WORK}/successes`, `${Date.now() / 1000}\n`);
    }
}

async function follow(client) {
    let wake = () => {};
    client.on('exists', () => wake());
    await client.connect();
    await client.mailboxOpen('INBOX');
    while (true) {
        const news = new Promise(resolve => (wake = resolve));
        await take(client);
        if (isOver()) return client.logout();
        // The next command ends it.
        client.idle().catch(() => {});
        await Promise.race([news, over]);
    }
}

async function session() {
    const client = new ImapFlow({
        host: env.HOST,
        port: Number(env.IMAPS),
        secure: true,
        tls: { ca: readFileSync(env.CA) },
        auth: { user: env.USER, pass: env.PASSWORD },
        logger: false,
    });
    client.on('error', error => console.error(`${new Date().toISOString()} ${error}`));
    // imapflow 1.0.171 never settles the command that is in flight when the connection closes.
    const closed = new Promise(resolve => client.on('close', resolve));
    await Promise.race([follow(client), closed]);
}

while (true) {
    try {
        await session();
        if (isOver()) break;
    } catch (error) {
        console.error(`${new Date().toISOString()} ${error}`);
    }
    await sleep(100);
}
process.exit(0);
