// The findings of the doctor. Some checks make each member read its database, so this screen runs
// them only on request.

import { fill, h, refill } from './dom.js';
import { moment, plural, visible } from './format.js';
import { frame } from './screen.js';
import { badge, button, card, copyButton, empty, failure, note, table } from './widgets.js';

export const SEVERITIES = {
  critical: ['Critical', 'bad'],
  warning: ['Warning', 'warn'],
  info: ['Info', 'plain'],
};
export const VERDICTS = {
  critical: SEVERITIES.critical,
  warning: SEVERITIES.warning,
  unknown: ['Unknown', 'warn'],
  ok: ['Healthy', 'good'],
};

// Whether the checks that also run in the background have found something else since `report`.
function isOutdated(report, health) {
  if (!report || !health || health.time <= report.time) return false;
  const isSkipped = (name) => health.not_checked.some((it) => it.skipped && it.check === name);
  const outline = ({ findings }) =>
    findings
      .filter(({ check }) => !isSkipped(check))
      .map(({ check, severity }) => `${check} ${severity}`)
      .join();
  return outline(report) !== outline(health);
}

// This screen keeps its report while others are shown. `run` makes a new one.
export function doctorScreen(app) {
  const about =
    'The checks of etcdctl doctor are read-only. To compare hashes, each member reads its whole database, unless that is large.';
  const content = h(
    'div.cards',
    null,
    h('div.card', null, empty('Look for problems in the cluster', about)),
  );
  const start = button('Run checks', run, 'primary');
  const age = h('div.problem');
  let shown = null;
  const warning = 'This report is old: the findings have changed since. Run the checks again.';
  const drawAge = () => refill(age, isOutdated(shown, app.health.report) && note('warn', warning));
  app.health.addEventListener('change', drawAge);
  async function run() {
    if (start.ariaDisabled === 'true') return;
    start.ariaDisabled = 'true';
    shown = null;
    drawAge();
    fill(
      content,
      h(
        'div.card.state',
        null,
        h('p', { role: 'status' }, 'Checking the cluster…'),
        h('progress', { 'aria-label': 'Progress' }),
      ),
    );
    try {
      shown = await app.api.call('doctor');
      fill(content, report(app, shown));
    } catch (error) {
      fill(content, failure(error));
    }
    start.ariaDisabled = 'false';
  }
  return { element: frame('Doctor', start, age, content), run };
}

function report(app, { findings, not_checked: missing, passed, verdict, time }) {
  const counts = `${findings.length > 0 ? plural(findings.length, 'finding') : 'No findings'} on ${moment(time * 1000)}. `;
  const summary = note(
    VERDICTS[verdict][1],
    h('strong', null, counts),
    passed.length > 0 && `Passed: ${passed.join(', ')}.`,
  );
  summary.role = 'status';
  const columns = [
    ['Check', ({ check }) => check, 'tight'],
    ['Reason', ({ reason }) => h('bdi', null, visible(reason))],
  ];
  return [
    summary,
    findings.map((finding) => findingCard(app, finding)),
    missing.length > 0 && card('Not checked', null, table('Not checked', columns, missing)),
  ];
}

function findingCard(app, { check, severity, summary, evidence, remedy }) {
  return h(
    'article.card.finding.stack',
    null,
    h(
      'div.row',
      null,
      badge(...SEVERITIES[severity]),
      h('h2', null, visible(summary)),
      h('span.hint.push', null, check),
    ),
    evidence && h('p.mono.muted', null, visible(evidence)),
    remedy &&
      h(
        'div.remedy',
        null,
        h('p.mono', null, visible(remedy)),
        copyButton(app, 'Copy', () => remedy, 'small'),
      ),
  );
}
