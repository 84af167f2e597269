-- An offer from a known sender to two recipients is junk; every message gets two fields and loses one, and another sender and recipient. One is refused, and one gets another body.
rspamd_config:register_symbol{
  name = 'TEST_OFFER', score = 7.0,
  callback = function(task)
    local from, to = task:get_from('smtp'), task:get_recipients('smtp')
    return task:get_subject() == 'offer' and from[1].addr == 'a@b.test' and #to == 2
      and tostring(task:get_from_ip()) == '192.0.2.1' and task:get_helo() == 'hello.test'
  end
}
rspamd_config:register_symbol{
  name = 'TEST_HEADERS', type = 'postfilter',
  callback = function(task)
    if task:get_subject() == 'reject' then
      task:set_milter_reply({add_headers = {['X-Site'] = 'b'}, remove_headers = {}})
      task:set_pre_result('reject', 'rejected here')
      return
    elseif task:get_subject() == 'rewrite' then
      task:set_message('Subject: other\r\n\r\nnew body\r\n')
    end
    task:set_milter_reply({
      add_headers = {['X-Test'] = {{value = 'first', order = 0}, 'last'}},
      remove_headers = {['X-Gone'] = 0},
      change_from = 'bounces@b.test',
      add_rcpt = {'more@d.test'},
      del_rcpt = {'c@d.test'},
    })
  end
}
