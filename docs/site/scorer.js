// Sphinx's default weights, but pages for contributors come after those for users.
var Scorer = {
  score: ([page, , , , score]) => (/architecture|testing|upgrading/.test(page) ? score / 4 : score),
  objNameMatch: 11,
  objPartialMatch: 6,
  objPrio: {},
  objPrioDefault: 0,
  title: 15,
  partialTitle: 7,
  term: 5,
  partialTerm: 2,
};
