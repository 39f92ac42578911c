// The output of Babel 7.29, TypeScript 5.9 and SWC 1.16 for old targets, before and after Terser 5.51.
// Each callback passes its second parameter to `see`.

// From `(error, origin = {})`, its async form, and `(error, ...rest)`.
export const WITH_ORIGIN = [
  "function (error) { var origin = arguments.length > 1 && arguments[1] !== undefined ? arguments[1] : {}; return see(origin); }",
  "function(e){return see(arguments.length>1&&void 0!==arguments[1]?arguments[1]:{})}",
  "function (error, origin) { if (origin === void 0) { origin = {}; } return see(origin); }",
  "function(e,i){return void 0===i&&(i={}),see(i)}",
  "function(error) { var origin = arguments.length > 1 && arguments[1] !== void 0 ? arguments[1] : {}; return see(origin); }",
  "function (error) { return see(arguments.length <= 1 ? undefined : arguments[1]); }",
  "function(e){return see(arguments.length<=1?void 0:arguments[1])}",
  "function (error) { var rest = []; for (var _i = 1; _i < arguments.length; _i++) { rest[_i - 1] = arguments[_i]; } return see(rest[0]); }",
  "function(e){for(var n=[],r=1;r<arguments.length;r++)n[r-1]=arguments[r];return see(n[0])}",
  "function(error) { for(var _len = arguments.length, rest = new Array(_len > 1 ? _len - 1 : 0), _key = 1; _key < _len; _key++){ rest[_key - 1] = arguments[_key]; } return see(rest[0]); }",
  "function(r){for(var e=arguments.length,n=new Array(e>1?e-1:0),a=1;a<e;a++)n[a-1]=arguments[a];return see(n[0])}",
  "(error_1, ...args_1) => __awaiter(void 0, [error_1, ...args_1], void 0, function* (error, origin = {}) { return see(origin); })",
  "(n,...t)=>__awaiter(void 0,[n,...t],void 0,function*(n,t={}){return see(t)})",
];

// From `(error, isFatal = false)`, its async form, and `(error, loud = true)`.
export const WITH_FLAG = [
  "function (error) { var isFatal = arguments.length > 1 && arguments[1] !== undefined ? arguments[1] : false; return see(isFatal); }",
  "function(e){return see(arguments.length>1&&void 0!==arguments[1]&&arguments[1])}",
  "function (error, isFatal) { if (isFatal === void 0) { isFatal = false; } return see(isFatal); }",
  "function(e,i){return void 0===i&&(i=!1),see(i)}",
  "function(error) { var isFatal = arguments.length > 1 && arguments[1] !== void 0 ? arguments[1] : false; return see(isFatal); }",
  "function (error) { var loud = arguments.length > 1 && arguments[1] !== undefined ? arguments[1] : true; return see(loud); }",
  "function(e){return see(!(arguments.length>1&&void 0!==arguments[1])||arguments[1])}",
  "(error_1, ...args_1) => __awaiter(void 0, [error_1, ...args_1], void 0, function* (error, isFatal = false) { return see(isFatal); })",
  "(n,...t)=>__awaiter(void 0,[n,...t],void 0,function*(n,t=!1){return see(t)})",
];
