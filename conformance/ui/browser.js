// Drives Chromium and Firefox. Cases find elements by their roles and names, as a screen reader does.
'use strict';

const assert = require('node:assert/strict');
const fs = require('node:fs');
const path = require('node:path');
const { chromium } = require('playwright-core');
const puppeteer = require('puppeteer-core');
const { PATIENCE, eventually } = require('./servers');

function find(program) {
  const file = process.env.PATH.split(path.delimiter).map((folder) => path.join(folder, program)).find(fs.existsSync);
  return file ?? assert.fail(`${program} is not on PATH`);
}

// Playwright needs a Firefox of its own, so Puppeteer drives Debian's.
const launchFirefox = () => puppeteer.launch({ browser: 'firefox', executablePath: find('firefox-esr'), timeout: PATIENCE });

function launch() {
  const args = ['--disable-gpu', '--disable-quic', '--no-first-run', '--disable-background-networking', '--disable-component-update', '--disable-sync'];
  return chromium.launch({ executablePath: find('chromium'), args });
}

// A browser tab with its own storage. `problems` collects what must never happen on the page.
class Tab {
  static async open(browser, options) {
    const context = await browser.newContext({ viewport: { width: 1280, height: 800 }, ...options });
    context.setDefaultTimeout(PATIENCE);
    return new Tab(await context.newPage());
  }

  constructor(page) {
    Object.assign(this, { page, problems: [], dialog: page.getByRole('dialog'), detail: page.getByRole('region', { name: 'Selection' }) });
    this.search = this.role('searchbox', 'Search the names of keys');
    page.on('pageerror', (error) => this.problems.push(`uncaught: ${error.message}`));
    page.on('console', (message) => /Content Security Policy/.test(message.text()) && this.problems.push(message.text()));
    // Whether to agree when the browser asks about leaving the page.
    this.mayLeave = true;
    page.on('dialog', (dialog) => {
      if (dialog.type() === 'beforeunload') {
        if (this.mayLeave) dialog.accept();
        else dialog.dismiss();
        return;
      }
      this.problems.push(`a script has run: ${dialog.message()}`);
      dialog.dismiss();
    });
  }

  // Loads the page anew, and waits until it follows the cluster's changes.
  async load(link) {
    await this.page.goto('about:blank');
    await this.page.goto(link);
    await this.page.getByRole('banner').getByText('Live', { exact: true }).waitFor();
    this.link = link;
  }

  // Like `load`, but keeps the page if the last case has left it open, which saves time.
  async use(link) {
    if (this.link !== link || await this.dialog.count() > 0) await this.load(link);
    else await this.show('');
  }

  // Goes to a key, or to a folder if the name ends with a slash.
  async show(name) {
    const hash = `#/keys?${name.endsWith('/') || name === '' ? 'folder' : 'key'}=${encodeURIComponent(name)}`;
    await this.page.evaluate((to) => new Promise((resolve) => {
      if (location.hash === to) resolve();
      window.addEventListener('hashchange', () => resolve(), { once: true });
      location.hash = to;
    }), hash);
  }

  async screen(title) {
    await this.role('link', title, this.page.getByRole('navigation', { name: 'Screens' })).click();
    if (title !== 'Keys') await this.role('heading', title).waitFor();
  }

  role(role, name, within = this.page) {
    return within.getByRole(role, { name, exact: true });
  }

  node(name) {
    return this.role('treeitem', name);
  }

  // Presses a button of the open dialog, or else of the page.
  async press(name) {
    await this.role('button', name, await this.dialog.count() > 0 ? this.dialog : this.page).click();
  }

  // Presses a button that closes the dialog.
  async confirm(name) {
    await this.press(name);
    await this.page.locator('dialog').waitFor({ state: 'detached' });
  }

  async type(...keys) {
    for (const key of keys) await this.page.keyboard.press(key);
  }

  // Waits until an element's text contains a string, or matches a pattern.
  reads(locator, expected) {
    return eventually(async () => {
      const text = (await locator.allTextContents()).join('\n');
      assert.ok(expected instanceof RegExp ? expected.test(text) : text.includes(expected), `no ${expected} in: ${text.slice(0, 600)}`);
    });
  }

  // Waits until the elements have exactly these texts.
  lists(locator, expected) {
    return eventually(async () => assert.deepEqual(await locator.allTextContents(), expected));
  }

  // Tries to go back and to reload, and checks that the open dialog stays and says `warning`.
  async staysOnLeaving(warning) {
    const address = this.page.url();
    await this.page.evaluate(() => history.back());
    await this.reads(this.dialog.getByRole('alert'), warning);
    await eventually(() => assert.equal(this.page.url(), address));
    this.mayLeave = false;
    const [question] = await Promise.all([this.page.waitForEvent('dialog'), this.page.evaluate(() => { setTimeout(() => location.reload()); })]);
    this.mayLeave = true;
    assert.equal(question.type(), 'beforeunload');
  }

  hasFocus(locator) {
    return locator.and(this.page.locator(':focus')).waitFor();
  }

  // Returns the bytes of the file that a button saves.
  async download(name) {
    const [download] = await Promise.all([this.page.waitForEvent('download'), this.press(name)]);
    return fs.readFileSync(await download.path());
  }

  upload(label, buffer) {
    return this.dialog.getByLabel(label).setInputFiles({ name: 'upload', mimeType: 'application/octet-stream', buffer: Buffer.from(buffer) });
  }

  close() {
    return this.page.context().close();
  }
}

module.exports = { Tab, launch, launchFirefox };
