// Ranks the manual's sections for a question in ordinary words. hooks.py writes their text.
//
// The score is BM25 over a section's headings and text, plus the score of its best passage. Words
// match by their stems and through SYNONYMS. The page's weight puts guides before generated pages.
"use strict";

var ManualSearch = (() => {
  const IGNORED = `a about am an and any anything are as at be been being but by can could did do
    does doing for from get gets getting got had happen happens has have how i if in into is it its
    just me my shows says see need nodelink of on or our please possible s should so some someone
    something t that the their them then there these they this those to us use using want was way we
    were what when where whether which who why will with would you your`;

  // These words count half, because they rarely name the subject of a question.
  const VAGUE = `after already also always automatically bad before during each easily every exactly
    existing give go handle immediately know like look make mean new now out put quickly really
    set setup still take tell thing try up work`;

  // A word or phrase before the colon also finds the words after it.
  const SYNONYMS = `
    server machine vm box: host node agent
    host: agent
    agent: host
    delete uninstall decommission retire unregister drop: remove delete purge
    remove: delete uninstall
    stop abort kill interrupt terminate halt: cancel stop
    undo revert roll_back: rollback
    deploy deployment release rolling canary: rollout deploy batch
    at_a_time one_by_one gradually: batch
    update new_version: upgrade
    cron_job cron crontab periodic recurring: schedule cron
    nightly daily hourly every_night every_day: schedule cron
    offline down unreachable dead: disconnected unreachable lost outage
    die died dies crash crashed broken: fail lost
    different other: another
    run_as: user
    two_of_three two_nodes most_nodes majority: quorum
    add_a_server new_server add_a_machine new_machine: host join
    keep kept retain stored: retention keep
    stdout stderr log: output
    password credential api_key: secret token password
    leak stolen exposed compromise hacked: leak compromise revoke
    colleague teammate coworker people person employee developer: user colleague invite
    permission restrict allow rbac read_only: role permission restrict
    log_in login sign_in signin: login sign
    sso okta keycloak entra azure azure_ad active_directory saml ldap: oidc provider sign-on
    ssl cert https: certificate tls
    expire: renew
    change: rotate edit move
    ip ip_address: address
    certificate_authority: ca
    own: company custom
    left quit fired offboard: leave remove
    approve approval confirm: approve ask resume
    operating_system distribution distro: os fact
    alert notify email: notification alert
    grafana monitor: prometheus metric monitor
    upload download transfer scp send_a_file: copy cp
    interactive terminal console: shell terminal
    tunnel: forward
    firewall: port
    browser gui dashboard: ui
    mac macos windows freebsd: macos platform
    arm aarch64 raspberry graviton: arm64
    enroll register: join add
    add: join
    join: add
    schedule_backups schedule_a_backup: automatically
    switch_between several_clusters multiple_clusters: save name choose
    tag: label
    who_ran who_did who_changed history: audit
    rerun again: retry
    disable suspend: pause
    hang stuck pending: pending wait start progress
    sudo: root user
    back_up: backup
    recover: restore
    how_many how_much scale hardware capacity: size number
    ram: memory
    preview: dry-run
    env: environment
    config: configuration
    rest: http
    gitops: apply
    timezone: zone
    time_limit too_long: timeout
    same_time concurrent simultaneous: lock overlap parallel
    argument: parameter
    make generate: create
    overnight yesterday this_morning: night last
    jenkins circleci buildkite bot service_account: ci script
    encrypt: tls
    maximum max largest biggest: limit
    healthy working: health status
    leader_crashes leader_dies node_dies node_crashes node_goes_down ha high_availability: failover
    twice duplicate: once
    list overview: list show
    verbose debug: log-level debug
    diff compare: compare group
    subset filter target: select selector
    ignore exclude: skip exclude
    stdin pipe: input
    background detach nohup: background detach
    fetch collect grab: copy download
    grow expand scale_up: add
    shrink scale_down: remove
    without_changing dry_run simulate: preview dry-run
    silence mute suppress: off
    except: exclude selector
    difference_between definition glossary: concept
    web_interface: ui
    team_member: user colleague
    operator_role viewer_role: built-in
    restart bounce: restart reload`;

  // An occurrence in the text counts 1. `links` is the text of the links to a section, and `about`
  // is the description of its page in the index.
  const FIELD = { heading: 3.5, links: 1.5, parents: 1.2, about: 1.3 };
  const SATURATION = 2.2;
  const SYNONYM = 0.7;
  const PREFIX = 0.6;
  const RESULTS = 12;
  const RESULTS_PER_PAGE = 3;
  const EXCERPT_CHARACTERS = 240;
  const WORD = /[a-z0-9]+(?:[-_][a-z0-9]+)*/gi;
  const NEGATION = /\b(\w+n['’]t|cannot|cant|wont|doesnt|unable)\b/g;
  const ignored = new Set(IGNORED.split(/\s+/));
  const stems = new Map();

  /** Removes English endings. The result need not be a word: "rotating" becomes "rotat". */
  function stem(word) {
    if (!stems.has(word)) {
      const short = word
        .replace(/(..)i(es|ed)$/, "$1y")
        .replace(/(..[^su])s$/, "$1")
        .replace(/(...)ification$/, "$1ify")
        .replace(/(....)(ation|ment|ure|ly|al)$|(....)ate[d]?$|(....)ating$/, "$1$3$4")
        .replace(/([aeiouy].*[^e])(ing|ed)$|(...t)ion$/, "$1$3")
        .replace(/(..)([b-df-hj-np-rt-z])\2$/, "$1$2")
        .replace(/(...)[ey]$/, "$1");
      stems.set(word, /[-_\d]/.test(word) ? word : short);
    }
    return stems.get(word);
  }

  const vague = new Set(VAGUE.split(/\s+/).map(stem));
  const words = (text) => text.toLowerCase().replace(NEGATION, "not").match(WORD) ?? [];

  /** A name such as stop-after counts as a whole, and with each of its parts. */
  function terms(text) {
    return words(text)
      .flatMap((word) => (/[-_]/.test(word) ? [word, ...word.split(/[-_]/)] : word))
      .filter((word) => !ignored.has(word))
      .map(stem);
  }

  const synonyms = SYNONYMS.trim().split("\n").flatMap((line) => {
    const [asked, meant] = line.split(":").map(words);
    return asked.map((phrase) => [phrase.split("_").map(stem), meant.map(stem)]);
  });

  return class {
    sections = [];
    postings = new Map(); // for each term, its weighted count in each section

    constructor(pages) {
      for (const page of pages) {
        for (const section of page.sections) {
          const passageTerms = section.passages.map(terms);
          this.sections.push({ ...section, page, passageTerms, text: passageTerms.flat() });
        }
      }
      const average = this.sections.reduce((n, s) => n + s.text.length, 0) / this.sections.length;
      for (const section of this.sections) {
        section.headingTerms = terms(section.headings.at(-1));
        section.parentTerms = terms(section.headings.slice(0, -1).join(" "));
        this.#count(section, section.text, 1 / (0.45 + (0.55 * section.text.length) / average));
        this.#count(section, section.headingTerms, FIELD.heading);
        this.#count(section, new Set(terms(section.links.join(" "))), FIELD.links);
        this.#count(section, section.parentTerms, FIELD.parents);
        this.#count(section, new Set(terms(section.page.about)), FIELD.about);
      }
    }

    #count(section, found, weight) {
      for (const term of found) {
        if (!this.postings.has(term)) this.postings.set(term, new Map());
        const counts = this.postings.get(term);
        counts.set(section, (counts.get(section) ?? 0) + weight);
      }
    }

    #rarity(term) {
      const count = this.postings.get(term)?.size ?? 0;
      // The most common words, such as "node" and "host", are what many questions are about.
      return 0.8 + 0.8 * Math.log(1 + (this.sections.length - count + 0.5) / (count + 0.5));
    }

    /** Returns a map for each word of the question, with the value of each term that matches it. */
    #concepts(question) {
      const all = words(question).map(stem);
      const concepts = new Map(
        terms(question).map((term) => [term, new Map([[term, vague.has(term) ? 0.5 : 1]])]));
      for (const [phrase, meant] of synonyms) {
        if (!all.some((_, at) => phrase.every((term, i) => all[at + i] === term))) continue;
        const key = phrase.join(" ");
        if (!concepts.has(key)) concepts.set(key, new Map());
        for (const term of meant) if (term !== key) concepts.get(key).set(term, SYNONYM);
        // The words of a phrase mean little by themselves.
        for (const term of phrase.length > 1 ? phrase : []) {
          if (!meant.includes(term)) concepts.get(term)?.set(term, 0.4);
        }
      }
      // The reader may still be typing the last word.
      const last = all.at(-1);
      if (concepts.has(last) && !this.postings.has(last)) {
        for (const term of this.postings.keys()) {
          const begun = term.startsWith(last) || (term.length > 4 && last.startsWith(term));
          if (begun && !/[-_]/.test(term.slice(last.length))) concepts.get(last).set(term, PREFIX);
        }
      }
      return [...concepts].map(([asked, matches]) => {
        // A rare synonym must not count more than the word that the reader chose. A rare word is
        // often only the reader's name for a common thing.
        const limit = Math.min(this.#rarity(asked), /[-_]/.test(asked) ? Infinity : 3.5);
        const known = [...matches].filter(([term]) => this.postings.has(term));
        return new Map(known.map(([term, n]) => [term, n * Math.min(this.#rarity(term), limit)]));
      }).filter((matches) => matches.size > 0);
    }

    #score(section, concepts, pairs) {
      const sum = (factor) => concepts.reduce((total, matches) =>
        total + Math.max(...[...matches].map(([term, value]) => value * factor(term))), 0);
      const whole = sum((term) => {
        const count = this.postings.get(term).get(section) ?? 0;
        return (count * (SATURATION + 1)) / (count + SATURATION);
      });
      const adjacent = (found) => pairs.reduce((total, [a, b, value]) =>
        total + value * found.some((term, i) => term === a && found[i + 1] === b), 0);
      const headings = [...section.headingTerms, ...section.parentTerms];
      const passages = section.passageTerms.map((found) => adjacent(found) +
        sum((term) => (found.includes(term) ? 1 : 0.8 * headings.includes(term))));
      const best = Math.max(0, ...passages);
      // A heading is best if the question has all of its words.
      const asked = section.headingTerms.filter((term) => concepts.some((c) => c.has(term)));
      const heading = sum((term) => section.headingTerms.includes(term)) *
        (asked.length / (section.headingTerms.length || 1));
      return {
        section,
        passage: section.passages[passages.indexOf(best)] ?? "",
        score: (whole + 0.4 * best + heading + 0.5 * adjacent(section.headingTerms)) *
          section.page.weight,
      };
    }

    /** Returns the part of the passage around its first match, in pieces that match or do not. */
    #excerpt(passage, concepts) {
      const matches = (text) => terms(text).some((term) => concepts.some((c) => c.has(term)));
      const first = [...passage.matchAll(WORD)].find(([word]) => matches(word))?.index ?? 0;
      const latest = Math.min(first - 40, passage.length - EXCERPT_CHARACTERS);
      const start = latest > 0 ? passage.indexOf(" ", latest) : 0;
      const end = passage.indexOf(" ", start + EXCERPT_CHARACTERS);
      const shown = (start > 0 ? "…" : "") +
        (end < 0 ? passage.slice(Math.max(start, 0)) : `${passage.slice(start, end)} …`);
      return shown.split(/([\w-]+)/).map((text) => ({ text, matches: matches(text) }));
    }

    find(question) {
      const concepts = this.#concepts(question);
      const pairs = terms(question).flatMap((a, i, all) => (i + 1 < all.length
        ? [[a, all[i + 1], 0.5 * Math.min(this.#rarity(a), this.#rarity(all[i + 1]))]] : []));
      const candidates = new Set(concepts.flatMap((matches) =>
        [...matches.keys()].flatMap((term) => [...this.postings.get(term).keys()])));
      const shown = new Map();
      return [...candidates]
        .map((section) => this.#score(section, concepts, pairs))
        .sort((a, b) => b.score - a.score)
        .filter(({ section: { page } }) =>
          shown.set(page, (shown.get(page) ?? 0) + 1).get(page) <= RESULTS_PER_PAGE)
        .slice(0, RESULTS)
        .map(({ section: { page, anchor, headings }, passage }) => ({
          url: `${page.url}#${anchor}`,
          part: page.part,
          headings,
          excerpt: this.#excerpt(passage, concepts),
        }));
    }
  };
})();
