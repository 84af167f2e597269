// Ranks guides above references and design notes in the search results.
// mdBook can only leave a page out of its index, so this weights the scores of its search library.
(() => {
  // The first match applies; other sections have weight 1.
  const weights = [
    [/^design\//, 0.25],
    [/^reference\/(commands|configuration|metrics|roles)\./, 0.35],
    [/^(reference|webmail)\//, 0.7],
  ];
  const pageOf = (section) => window.search.doc_urls[section]?.split("#")[0];

  function weightOf(section) {
    const url = window.search.doc_urls[section];
    const weight = weights.find(([pattern]) => pattern.test(url))?.[1] ?? 1;
    // A page about the subject beats a section about it elsewhere.
    const opensPage = pageOf(section - 1) !== pageOf(section);
    return opensPage ? weight * 1.5 : weight;
  }

  const search = elasticlunr.Index.prototype.search;
  elasticlunr.Index.prototype.search = function (query, options) {
    // The reference lists `web.mail_host` as `mail_host`, under `[web]`.
    const words = query.replace(/\w+\.(\w+)/g, "$& $1");
    return search
      .call(this, words, options)
      .map((hit) => ({ ...hit, score: hit.score * weightOf(Number(hit.ref)) }))
      .sort((a, b) => b.score - a.score);
  };
})();
