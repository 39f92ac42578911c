;; The functions that Extism's plug-in kits import from "extism:host/env". They manage blocks of bytes in a memory that
;; the plug-in cannot address itself. They are WebAssembly, so that fuel counts them.
;;
;; A block is its length (8 bytes) and its content. `free` does nothing: each call begins with an empty memory.
;; instance.py reads and writes these cells directly:
;;   0 end of the last block   8 input   16 its length   24 output   32 its length   40 error (0: none)
(module
  (memory (export "memory") 1)
  (func (export "alloc") (param $length i64) (result i64)
    (local $at i64) (local $end i64) (local $missing i64)
    (if (i64.gt_u (local.get $length) (i64.const 0x40000000)) (then (unreachable)))
    (local.set $at (i64.add (i64.load (i32.const 0)) (i64.const 8)))
    (local.set $end (i64.and (i64.add (i64.add (local.get $at) (local.get $length)) (i64.const 7)) (i64.const -8)))
    (local.set $missing (i64.sub (local.get $end) (i64.shl (i64.extend_i32_u (memory.size)) (i64.const 16))))
    (if (i64.gt_s (local.get $missing) (i64.const 0))
      (then (if (i32.eq (i32.const -1) (memory.grow (i32.wrap_i64
              (i64.shr_u (i64.add (local.get $missing) (i64.const 0xffff)) (i64.const 16)))))
        (then (unreachable)))))  ;; the memory limit
    (i64.store (i32.wrap_i64 (i64.load (i32.const 0))) (local.get $length))
    (i64.store (i32.const 0) (local.get $end))
    (local.get $at))
  (func (export "free") (param i64))
  (func (export "length") (export "length_unsafe") (param $at i64) (result i64)
    (if (result i64) (i64.eqz (local.get $at)) (then (i64.const 0))
      (else (i64.load (i32.wrap_i64 (i64.sub (local.get $at) (i64.const 8)))))))
  (func (export "load_u8") (param i64) (result i32) (i32.load8_u (i32.wrap_i64 (local.get 0))))
  (func (export "load_u64") (param i64) (result i64) (i64.load (i32.wrap_i64 (local.get 0))))
  (func (export "store_u8") (param i64 i32) (i32.store8 (i32.wrap_i64 (local.get 0)) (local.get 1)))
  (func (export "store_u64") (param i64 i64) (i64.store (i32.wrap_i64 (local.get 0)) (local.get 1)))
  (func (export "input_offset") (result i64) (i64.load (i32.const 8)))
  (func (export "input_length") (result i64) (i64.load (i32.const 16)))
  (func (export "input_load_u8") (param i64) (result i32)
    (i32.load8_u (i32.wrap_i64 (i64.add (i64.load (i32.const 8)) (local.get 0)))))
  (func (export "input_load_u64") (param i64) (result i64)
    (i64.load (i32.wrap_i64 (i64.add (i64.load (i32.const 8)) (local.get 0)))))
  (func (export "output_set") (param i64 i64)
    (i64.store (i32.const 24) (local.get 0)) (i64.store (i32.const 32) (local.get 1)))
  (func (export "error_set") (param i64) (i64.store (i32.const 40) (local.get 0)))
  (func (export "get_log_level") (result i32) (i32.const 1))  ;; debug; the node's log level filters later

  ;; Wampha offers no variables and no HTTP. The names exist because modules from the kits import them even if unused.
  (func (export "var_get") (param i64) (result i64) (i64.const 0))
  (func (export "var_set") (param i64 i64) (unreachable))
  (func (export "http_request") (param i64 i64) (result i64) (unreachable))
  (func (export "http_status_code") (result i32) (i32.const 0))
  (func (export "http_headers") (result i64) (i64.const 0)))
