// Keeps a view up to date. Every view also works without this script.

const MIN_PAUSE = 300; // between two updates, in milliseconds
const RETRY_PAUSE = 2000;
const MAX_AGE = 60_000; // ages and usage change without a change to the cluster
const MAX_JOURNAL_LINES = 1000;

const main = document.querySelector("main");
const connection = document.querySelector("#connection");
const sleep = (time) => new Promise((resolve) => setTimeout(resolve, time));
const parse = (html) => new DOMParser().parseFromString(html, "text/html");
const clock = new Intl.DateTimeFormat("en", {
  month: "short", day: "2-digit", hour: "2-digit", minute: "2-digit", second: "2-digit",
  hourCycle: "h23",
});

// Shows times in the browser's time zone.
function localize(root) {
  for (const time of root.querySelectorAll("time")) {
    const date = new Date(time.dateTime);
    time.title = date.toString();
    if (time.matches(".clock")) time.textContent = clock.format(date).replace(",", "");
  }
  return root;
}

// Changes only the nodes that differ, so that focus, selection and scroll positions stay.
function patch(old, fresh) {
  if (old.isEqualNode(fresh)) return;
  if (!(old instanceof Element) || old.nodeName !== fresh.nodeName || old.id !== fresh.id) {
    return old.replaceWith(fresh);
  }
  for (const name of new Set([...old.getAttributeNames(), ...fresh.getAttributeNames()])) {
    if (fresh.hasAttribute(name) && name !== "open") old.setAttribute(name, fresh.getAttribute(name));
    else if (name !== "open") old.removeAttribute(name);
  }
  if (old.dataset.follow) return;
  const [olds, freshes] = [[...old.childNodes], [...fresh.childNodes]];
  freshes.forEach((node, index) => (olds[index] ? patch(olds[index], node) : old.append(node)));
  olds.slice(freshes.length).forEach((node) => node.remove());
}

// A new row shifts the links below it to other nodes. The focus follows its link.
function patchView(fresh) {
  const { href, textContent } = document.activeElement;
  const isSame = (link) => link.href === href && link.textContent === textContent;
  patch(main, fresh);
  if (!href || isSame(document.activeElement)) return;
  [...document.links].find(isSame)?.focus({ preventScroll: true });
}

let journal;

// Follows the journal of the view while the tab is visible: browsers allow only six connections.
function followJournal() {
  const element = document.hidden ? null : main.querySelector("[data-follow]");
  const address = element?.dataset.follow;
  const isOpen = journal?.source.readyState !== EventSource.CLOSED;
  if (isOpen && journal?.element === element && journal.address === address) return;
  journal?.source.close();
  journal = element && { element, address, source: new EventSource(address) };
  if (!journal) return;
  let lines = [];
  let isFirstBatch;
  const show = () => {
    if (isFirstBatch) element.replaceChildren();
    element.append(...localize(parse(lines.slice(-MAX_JOURNAL_LINES).join(""))).body.children);
    while (element.childElementCount > MAX_JOURNAL_LINES) element.firstChild.remove();
    [lines, isFirstBatch] = [[], false];
  };
  // each connection begins with the last entries
  journal.source.onopen = () => (isFirstBatch = true);
  journal.source.onmessage = ({ data }) => lines.push(data) === 1 && setTimeout(show, 150);
}

async function load(address, type) {
  const response = await fetch(address).catch(() => {
    if (document.querySelector("#sign-out")) throw new Error(`${location.host} does not answer`);
    throw new Error('"fleetctl ui" does not answer; start it again');
  });
  const text = await response.text();
  const isExpected = type ? response.headers.get("Content-Type")?.startsWith(type) : response.ok;
  if (!isExpected) throw new Error(text);
  return text;
}

async function update() {
  const address = new URL(location);
  address.searchParams.set("update", "true");
  const fresh = localize(parse(await load(address, "text/html")));
  document.title = fresh.title;
  patchView(fresh.querySelector("main"));
}

async function followCluster() {
  let [shown, shownAt] = ["", 0];
  while ("live" in main.dataset) {
    if (document.hidden) {
      await new Promise((resolve) => addEventListener("visibilitychange", resolve, { once: true }));
      shown = "";
    }
    try {
      const current = await load(`/changes?after=${encodeURIComponent(shown)}`);
      const started = Date.now();
      if (current !== shown || started - shownAt > MAX_AGE) {
        await update();
        [shown, shownAt] = [current, started];
      }
      connection.textContent = "";
      followJournal();
      // a view that takes long is updated less often
      await sleep(Math.max(MIN_PAUSE, Math.min(3 * (Date.now() - started), 5000)));
    } catch (error) {
      const text = `This view is out of date: ${error.message}`;
      if (connection.textContent !== text) connection.textContent = text;
      shown = "";
      await sleep(RETRY_PAUSE);
    }
  }
}

if (location.search.startsWith("?requested=")) {
  history.replaceState(null, "", location.pathname);
  setTimeout(() => document.querySelector("#requested").replaceChildren(), 5000);
}
localize(document);
addEventListener("visibilitychange", followJournal);
followCluster();
