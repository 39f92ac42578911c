// Run a busy backend and its caller in each style of the plan.
"use strict";

const { autobahn, installLayer, obey, optionsOf, plan, warnings } = require("./library");
require("./pair");

installLayer(plan.options);
const pairs = Object.entries(plan.styles).map(([name, style]) => new Pair(autobahn, name, () => optionsOf(style)));

obey(() => Promise.all(pairs.map((pair) => pair.start())), {
  finish: () => Promise.all(pairs.map(async (pair) => [pair.name, await pair.finish()])).then(Object.fromEntries),
  warnings: () => warnings,
});
